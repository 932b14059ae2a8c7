"""Keeps a new voter from being ready before the hosts of keyed actors have reached it.

An orchestrator stops the next voter as soon as this one is ready. But a host may still dial this
voter's earlier address, for as long as DNS is cached. It would then reach only one voter of three,
lose its lease, and kill its actors.

The voter does not dial the hosts instead. Their arrival also shows that its name leads to it again,
and the next voter needs that name to join.
"""

import logging

from holon_actors.actors import ActorSystem

# This is twice the time for which Kubernetes caches a name. The wait needs a limit, because some
# orchestrators publish a name only when its node is ready.
WAIT_S = 60.0

_logger = logging.getLogger("holon_actors")


class VoterReadiness:
    """The wait of a voter that has just tried to join. Once it is over, it never starts again."""

    def __init__(self, system: ActorSystem) -> None:
        self._system = system
        self._ends_at = system.clock() + WAIT_S
        self._is_over = False

    def explain_wait(self) -> str | None:
        """Return why the voter is not ready yet, or None. The text names no node."""
        if self._is_over:
            return None
        keyed = self._system._keyed
        hosts = [] if keyed is None else keyed.list_awaited_hosts()
        if hosts and self._system.clock() < self._ends_at:
            return f"keyed actors: hosts that have not reached this voter yet: {len(hosts)}"
        self._is_over = True
        if hosts:
            _logger.warning(
                "%s: this voter waits no longer for the hosts that have not reached it (%d, such as"
                " %s). They kill their keyed actors if they lose most voters, so check that they"
                " can reach %s before you stop another one",
                self._system.name,
                len(hosts),
                hosts[0],
                self._system.endpoint,
            )
        return None
