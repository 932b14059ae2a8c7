"""Errors of commands that talk to a running system. `cli/exits.py` has their exit codes.

This module imports little, because every command needs the classes for the exit codes.
"""

from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.cli.attach.errors.NoSystem")
class NoSystem(HolonError, LookupError):
    """No matching system is running on this machine. Start it, or pass an endpoint."""


@wire_named("holon_actors.cli.attach.errors.SystemsAmbiguous")
class SystemsAmbiguous(HolonError, LookupError):
    """Several local systems match. Specify one of `systems`."""

    def __init__(self, systems: tuple[str, ...]) -> None:
        super().__init__(f"several systems are running; specify one: {'; '.join(systems)}")
        self.systems = systems


@wire_named("holon_actors.cli.attach.errors.NodeNotReached")
class NodeNotReached(HolonError, ConnectionError):
    """The node `node` is unreachable. `reason` has the cause."""

    def __init__(self, node: str, reason: str) -> None:
        super().__init__(f"{node}: {reason}")
        self.node = node
        self.reason = reason


@wire_named("holon_actors.cli.attach.errors.NodeNotAnswering")
class NodeNotAnswering(HolonError, TimeoutError):
    """The node is running but does not respond. Its event loop may be blocked.

    `node` is the node's name, `request` the class of the request, and `reason` the known cause or a
    hint. `timeout_s` is the time waited, or None if the blocked loop was detected earlier.
    """

    def __init__(self, node: str, request: str, timeout_s: float | None, reason: str) -> None:
        within = "" if timeout_s is None else f" within {timeout_s:g}s"
        why = f": {reason}" if reason else ""
        super().__init__(f"{node} did not respond to {request}{within}{why}")
        self.node = node
        self.request = request
        self.timeout_s = timeout_s
        self.reason = reason


@wire_named("holon_actors.cli.attach.errors.Declined")
class Declined(HolonError):
    """The node rejected the request.

    `kind` is the `kind` of the node's `Refused` reply, and `error` is the class name of the error
    on the node.
    """

    def __init__(self, kind: str, error: str, text: str) -> None:
        if kind == "failed" and error and not text.startswith(error):
            text = f"{error}: {text}"
        super().__init__(text)
        self.kind = kind
        self.error = error
