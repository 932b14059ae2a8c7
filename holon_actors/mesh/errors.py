"""Errors of calls to services. Each names the service, and the endpoints that were tried."""

from collections.abc import Iterable

from holon_actors.errors import HolonError
from holon_actors.util.user_errors import add_note
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.mesh.errors.MeshError")
class MeshError(HolonError):
    """Base class for the errors of calls to services. `service` is the service's name, and
    `endpoints` lists the endpoints that were tried. `may_have_run` is False only if the call had no
    effect.

    `may_have_run` is also True for an interrupted stream that had yielded an item, and for an error
    from the flow's own call to another service.
    """

    may_have_run = False

    def __init__(self, service: str, text: str, endpoints: Iterable[str] = ()) -> None:
        self.service = service
        self.reason = text
        self.endpoints = tuple(endpoints)
        tried = f"; tried {', '.join(self.endpoints)}" if self.endpoints else ""
        super().__init__(f"service {service!r}: {text}{tried}")


def note_may_have_run(error: BaseException, reason: str) -> None:
    """Correct an error that by itself would mean that the call had no effect."""
    text = f"the flow may have run: {reason}"
    if not isinstance(error, MeshError):
        add_note(error, text)
    elif not error.may_have_run:
        error.may_have_run = True
        error.args = (f"{error}; {text}",)


@wire_named("holon_actors.mesh.errors.ServiceNotFound")
class ServiceNotFound(MeshError, LookupError):
    """No known node offers the service, or none offers this version."""


@wire_named("holon_actors.mesh.errors.NoHealthyEndpoint")
class NoHealthyEndpoint(MeshError, ConnectionError):
    """The nodes that offer the service were unreachable, draining or lost during the call, and no
    retry was possible. Unless `may_have_run` is True, the call had no effect.
    """


@wire_named("holon_actors.mesh.errors.ServiceOverloaded")
class ServiceOverloaded(MeshError):
    """The nodes rejected the call because they are overloaded. Unless `may_have_run` is True, the
    call had no effect. Retry after `retry_after` seconds.
    """

    def __init__(
        self, service: str, text: str, endpoints: Iterable[str] = (), retry_after: float = 1.0
    ) -> None:
        super().__init__(service, text, endpoints)
        self.retry_after = retry_after


@wire_named("holon_actors.mesh.errors.CallTimeout")
class CallTimeout(MeshError, TimeoutError):
    """No response arrived in time. The flow may have run."""

    may_have_run = True
