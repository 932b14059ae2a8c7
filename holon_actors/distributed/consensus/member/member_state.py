"""The parts of a member, and its state as seen by its `RaftGroup`.

`MemberState` is shared by the member's actor, the actor's helpers and the `RaftGroup`. It outlives
restarts of the actor, so the group can read the status without sending a message.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from holon_actors.distributed.consensus.apply.applier import Applier
from holon_actors.distributed.consensus.apply.entry_text import log_line
from holon_actors.distributed.consensus.apply.group_clock import GroupClock
from holon_actors.distributed.consensus.apply.outcomes import CommandOutcome
from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.raft import Raft
from holon_actors.distributed.consensus.core.roles import Role
from holon_actors.distributed.consensus.core.status import CoreStatus, PeerStatus
from holon_actors.distributed.consensus.errors import MemberStopped
from holon_actors.distributed.consensus.events import Feed, MemberFailed
from holon_actors.distributed.consensus.settings import RaftSettings
from holon_actors.distributed.consensus.status import MemberStatus, RaftStatus
from holon_actors.distributed.consensus.wire.requests import Answers, LogLine

if TYPE_CHECKING:
    from holon_actors.distributed.consensus.member.effect_runner import LastingParts
    from holon_actors.distributed.consensus.storage import GroupLog


@dataclass(slots=True, kw_only=True)
class MemberState:
    """The state of one member of one group in this process."""

    group: str
    node: str
    settings: RaftSettings
    core: Raft
    applier: Applier
    log: GroupLog
    clock: GroupClock
    configuration: Configuration  # the configuration in force, even if its entry is not applied yet
    listed: Mapping[str, str] = field(default_factory=dict)  # the addresses in `members=`
    feed: Feed = field(default_factory=Feed)
    leader: str = ""
    stopped: str = ""  # the reason why the member is out of service
    failure: BaseException | None = None  # the error that has stopped the member
    refused: int = 0  # rejected messages
    parts: LastingParts | None = None  # made by the first instance of the actor
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    role: Role = Role.FOLLOWER

    @property
    def leads(self) -> bool:
        """True if this member is the leader, as far as it knows."""
        return self.role is Role.LEADER and not self.stopped

    def fail(self, error: BaseException) -> None:
        """Go out of service for an error, unless the member has done so before."""
        if not self.stopped:
            self.stopped = f"{type(error).__name__}: {error}"
            self.failure = error
            self.feed.push(MemberFailed(self.stopped))

    def end(self, error: BaseException | None) -> None:
        """Note that the actor has terminated. With `error`, it has failed too often."""
        if error is not None:
            self.fail(error)
        self.stopped = self.stopped or "it was stopped"
        if self.parts is not None:
            self.parts.close()
        self.feed.close()
        self.ended.set()

    def stopped_error(self) -> MemberStopped:
        """Return the error for callers of a member that is out of service."""
        error = MemberStopped(self.group, self.node, self.stopped or "it was closed")
        error.__cause__ = self.failure
        if isinstance(self.failure, OSError) and self.failure.errno:
            error.errno = self.failure.errno
        return error

    def make_reply(self, outcomes: list[CommandOutcome]) -> Answers:
        """Return the reply for a client: the outcomes, the leader's name and, from a follower,
        the addresses of the voters.

        Learners are left out: a learner that never caught up may belong to another group, and would
        reply for it. A member that has applied nothing yet sends no addresses, as it does not know
        the current members.
        """
        sends_addresses = self.leader != self.node and self.applier.index
        members = self.configuration.voter_addresses if sends_addresses else {}
        return Answers(outcomes, self.leader, members, self.log.group_id)

    def status(self, local: float, waiting: int = 0) -> RaftStatus:
        """Return the status of the member. `local` is the time on its clock."""
        core = self.core.status()
        peers = {member.name: member for member in core.members}
        return RaftStatus(
            group=self.group,
            group_id=f"{self.log.group_id:016x}",
            node=self.node,
            role="stopped" if self.stopped else core.role.value,
            term=core.term,
            leader=core.leader or "",
            commit_index=core.commit,
            applied_index=self.applier.index,
            last_index=core.last_index,
            durable_index=core.durable,
            first_index=core.compacted_index + 1,
            snapshot_index=core.snapshot.index,
            now=self.clock.now(local),
            sessions=self.applier.sessions,
            waiting=waiting,
            refused=self.refused,
            members=[
                self._member(name, core, peers.get(name)) for name in core.configuration.members
            ],
            joint=core.configuration.joint,
            stopped=self.stopped,
        )

    def log_lines(self, last: int) -> list[LogLine]:
        """Return the last `last` entries of the log."""
        return [log_line(entry) for entry in self.core.tail(last)]

    def _member(self, name: str, core: CoreStatus, peer: PeerStatus | None) -> MemberStatus:
        if peer is not None:
            state = peer.sending
            match = peer.match
        else:
            state = ""
            match = core.durable if name == self.node else -1
        address = dict(core.configuration.addresses).get(name, "")
        return MemberStatus(name, address, core.configuration.votes(name), state, match)
