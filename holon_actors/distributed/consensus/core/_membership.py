"""Changes of members, carried out by the leader one at a time.

New voters first catch up as learners. Then the group enters the joint configuration and leaves it
once it is committed. A new leader also leaves a joint configuration that it finds in its log. No
change starts before an entry of the leader's own term is committed: only then is the configuration
in force here sure to be the group's (Ongaro, raft-dev, "bug in single-server membership changes",
2015).

A configuration counts as soon as it is in the log, and one without a live quorum cannot be undone.
So the joint configuration is entered only after a quorum of it has replied to a new round of
heartbeats. Earlier replies prove nothing: a member may have died since. Nor does a reply from a
member that lacks committed entries, as its disk may hang.

A leader that is no longer a voter leads on until that configuration is committed, without counting
itself, and then steps down (thesis 4.2.2).

A *voter* counts in elections and commits, and a *learner* only receives the log. A *joint*
configuration has both the old and the new voters, and needs a majority of each. A member's *match
index* is the index up to which its log is known to equal the leader's. A *round* of catching up
ends when a new voter has all entries that existed at its start.
"""

from collections.abc import Callable

from holon_actors.distributed.consensus.core import changes, quorum
from holon_actors.distributed.consensus.core._leader_state import (
    CatchUp,
    LeaderState,
    PendingChange,
    QuorumCheck,
)
from holon_actors.distributed.consensus.core._progress import Progress
from holon_actors.distributed.consensus.core._reads import ReadIndexes
from holon_actors.distributed.consensus.core._replication import Replication
from holon_actors.distributed.consensus.core._state import CoreState
from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.effects import RequestDone, RequestRejected
from holon_actors.distributed.consensus.core.entries import EntryKind
from holon_actors.distributed.consensus.core.inputs import ConfigurationChange
from holon_actors.distributed.consensus.core.reasons import (
    CHANGE_PENDING,
    NO_LEADER,
    NOT_CAUGHT_UP,
    NOT_LEADER,
    NOT_READY,
    NOT_RESPONDING,
    TRANSFERRING,
)


class Membership:
    """Carries out changes of members. Calls `retire` when this leader is no longer a voter."""

    __slots__ = ("_reads", "_replication", "_retire", "_state")

    def __init__(
        self,
        state: CoreState,
        replication: Replication,
        reads: ReadIndexes,
        retire: Callable[[LeaderState], None],
    ) -> None:
        self._state = state
        self._replication = replication
        self._reads = reads
        self._retire = retire

    def on_change(self, event: ConfigurationChange) -> None:
        """Start a change, or reject it."""
        leader_state = self._state.leader_state
        rejection = self._rejection(leader_state, event)
        if rejection is not None or leader_state is None:
            reason, detail = rejection or (NO_LEADER, "")
            self._state.outbox.reply(RequestRejected(event.request, reason, detail))
            return
        self._start(leader_state, event)

    def _rejection(
        self, leader_state: LeaderState | None, event: ConfigurationChange
    ) -> tuple[str, str] | None:
        """Return the reason and the detail if the change cannot start now, else None."""
        state = self._state
        if leader_state is None:
            return (NO_LEADER, "") if state.leader is None else (NOT_LEADER, state.leader)
        if state.log.commit < leader_state.first_index:
            return NOT_READY, ""
        if leader_state.transfer is not None:
            return TRANSFERRING, leader_state.transfer.target
        if self._is_changing(leader_state):
            return CHANGE_PENDING, ""
        return changes.rejection(state.log.configuration, event)

    def _is_changing(self, leader_state: LeaderState) -> bool:
        return (
            leader_state.change is not None
            or self._state.log.configuration.joint
            or not self._is_committed()
        )

    def _is_committed(self) -> bool:
        log = self._state.log
        return log.configuration_index <= log.commit

    def _start(self, leader_state: LeaderState, event: ConfigurationChange) -> None:
        state = self._state
        waiting = {
            name: CatchUp(state.log.last_index, state.ticks, moved_at=state.ticks)
            for name in changes.newcomers(event)
        }
        leader_state.change = PendingChange(event, waiting)
        if waiting:
            self._append(leader_state, changes.prepare(state.log.configuration, event))
            for catch_up in waiting.values():
                # The member has to acknowledge the entry that adds it. An earlier member of the
                # same name cannot have done that.
                catch_up.target = state.log.last_index
        else:
            self._enter(leader_state, leader_state.change)
        self._check_catch_ups(leader_state, leader_state.change)

    def _enter(self, leader_state: LeaderState, change: PendingChange) -> None:
        """Append the requested configuration, unless it has yet to show a live quorum."""
        requested = self._requested_configuration(change.event)
        if requested.joint and not change.event.force:
            if change.check is None:
                change.check = self._start_check(leader_state, self._state.log.commit)
            if not quorum.reached(requested, self._live(leader_state, change.check)):
                return
        change.entered = True
        change.check = None
        self._append(leader_state, requested)

    def _requested_configuration(self, event: ConfigurationChange) -> Configuration:
        return changes.enter(changes.prepare(self._state.log.configuration, event), event)

    def _append(self, leader_state: LeaderState, configuration: Configuration) -> None:
        if configuration == self._state.log.configuration:
            return
        if leader_state.change is not None:
            leader_state.change.appended = True
        self._replication.append(leader_state, EntryKind.CONFIGURATION, (configuration.encode(),))

    def _reject(
        self, leader_state: LeaderState, change: PendingChange, reason: str, detail: str
    ) -> None:
        leader_state.change = None
        self._state.outbox.reply(RequestRejected(change.event.request, reason, detail))

    # --- the check for a live quorum ---

    def _start_check(self, leader_state: LeaderState, index: int) -> QuorumCheck:
        self._reads.start_round(leader_state)
        ends_at = self._state.ticks + 2 * self._state.settings.election_ticks
        return QuorumCheck(leader_state.round, index, ends_at, _behind(leader_state, index))

    def _live(self, leader_state: LeaderState, check: QuorumCheck) -> set[str]:
        """Return the names of the members that count as alive in this check, with the leader."""
        return {self._state.node} | {
            name
            for name, progress in leader_state.progress.items()
            if progress.round >= check.round and progress.match >= check.index
        }

    def _end_check(
        self, leader_state: LeaderState, change: PendingChange, check: QuorumCheck
    ) -> None:
        """Reject the change, or check again if a member is catching up."""
        behind = _behind(leader_state, check.index)
        if any(position > check.behind.get(name, position) for name, position in behind.items()):
            change.check = self._start_check(leader_state, check.index)
            return
        voters = self._requested_configuration(change.event).voter_addresses.keys()
        missing = sorted(voters - self._live(leader_state, check))
        self._reject(leader_state, change, NOT_RESPONDING, ", ".join(missing))

    # --- next steps ---

    def advance(self, leader_state: LeaderState) -> None:
        """Take the next step of a change if the last one is committed."""
        configuration = self._state.log.configuration
        if not self._is_committed():
            return
        if configuration.joint:
            self._append(leader_state, changes.leave(configuration))
            return
        change = leader_state.change
        if change is not None and change.entered:
            leader_state.change = None
            self._state.outbox.reply(RequestDone(change.event.request))
        elif change is not None and all(catch_up.ready for catch_up in change.waiting.values()):
            self._enter(leader_state, change)
        if self._state.node not in configuration.voters:
            self._retire(leader_state)

    def on_tick(self, leader_state: LeaderState, change: PendingChange) -> None:
        """Check whether the new voters have caught up, and whether a live quorum is overdue."""
        self._check_catch_ups(leader_state, change)
        if change.check is not None and self._state.ticks >= change.check.ends_at:
            self._end_check(leader_state, change, change.check)

    def on_progress(self, leader_state: LeaderState, change: PendingChange, member: str) -> None:
        """Check whether the change can go on, as a member has replied."""
        if member in change.waiting or change.check is not None:
            self._check_catch_ups(leader_state, change)

    def _check_catch_ups(self, leader_state: LeaderState, change: PendingChange) -> None:
        """Reject the change if a new voter will not catch up. Otherwise take its next step."""
        for name, catch_up in change.waiting.items():
            if not catch_up.ready and self._is_hopeless(catch_up, leader_state.progress[name]):
                self._reject(leader_state, change, NOT_CAUGHT_UP, name)
                return
        self.advance(leader_state)

    def _is_hopeless(self, catch_up: CatchUp, progress: Progress) -> bool:
        """Update a new voter's rounds. Returns True after too many rounds or without progress."""
        ticks = self._state.ticks
        settings = self._state.settings
        position = (progress.match, progress.offset)
        if catch_up.position != position:
            catch_up.position = position
            catch_up.moved_at = ticks
        if progress.match >= catch_up.target:
            self._end_round(catch_up, progress.match)
        timeout = settings.election_ticks * settings.catch_up_rounds_max
        if catch_up.ready:
            return False
        is_stalled = ticks - max(catch_up.moved_at, progress.receiving_at) >= timeout
        return is_stalled or catch_up.rounds > settings.catch_up_rounds_max

    def _end_round(self, catch_up: CatchUp, match: int) -> None:
        """A round shorter than an election timeout shows that the new voter will not hold up
        commits. After a longer round, the next one is over at once if no entries were added
        meanwhile.
        """
        state = self._state
        if state.ticks - catch_up.started_at < state.settings.election_ticks:
            catch_up.ready = True
        else:
            catch_up.rounds += 1
            catch_up.target = state.log.last_index
            catch_up.started_at = state.ticks
            catch_up.ready = match >= catch_up.target


def _behind(leader_state: LeaderState, index: int) -> dict[str, tuple[int, int]]:
    """Return the match index and snapshot offset of each member that lacks the entry `index`."""
    members = leader_state.progress.items()
    return {
        name: (progress.match, progress.offset)
        for name, progress in members
        if progress.match < index
    }
