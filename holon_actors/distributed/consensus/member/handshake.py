"""The handshake between members.

Raft is safe only if all members share one log and none forgets a vote or an acknowledged entry. The
handshake checks both:

- *Directory id.* A member that returns with an empty directory has lost its votes and
  acknowledgements, and could help to elect a leader that lacks committed entries. It cannot detect
  this itself, so the other members keep its directory id in their own logs, from the time when its
  log has an entry.
- *Log id* (`origin`), a random number drawn by the first leader. If most directories are lost, or
  were never used, their members may start a new group with the same name and the same terms. The
  log id keeps it apart from what is left of the old group.

Until member B has accepted member A, A does not vote for B and takes no entries from it. Replies
are always taken. A restarted member repeats the handshake, as its directory may have changed.

The directory id is a random number that a member draws when it first uses a data directory. The
code calls it `folder_id`. `log.established` has the known ids of the other members, and a negative
id there is *in doubt*: that member may have been replaced since.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from holon_actors.actors import ActorRef
from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.effects import Effects
from holon_actors.distributed.consensus.core.entries import EntryKind
from holon_actors.distributed.consensus.core.quorum import reached
from holon_actors.distributed.consensus.errors import GroupMismatch
from holon_actors.distributed.consensus.member.identity import Rejections
from holon_actors.distributed.consensus.member.log_writer import NotSynced
from holon_actors.distributed.consensus.member.lost_log import log_lost
from holon_actors.distributed.consensus.member.member_state import MemberState
from holon_actors.distributed.consensus.member.peers import Peers
from holon_actors.distributed.consensus.wire.message_fields import can_be_name
from holon_actors.distributed.consensus.wire.peer_messages import (
    LOST_LOG,
    OLDEST_PROTOCOL,
    OTHER_LOG,
    PROTOCOL,
    Greeted,
    MemberHandshake,
)


@dataclass(slots=True, eq=False, repr=False)
class Handshake:
    """The handshakes of one member, whose actor is `me`."""

    _member_state: MemberState
    _peers: Peers
    _rejections: Rejections
    _me: ActorRef[Any]
    _ticks_to_repeat: int = 0  # ticks until the handshake is repeated
    # Whether this member's log has a durable entry.
    _has_log: bool = False
    # The sender of each member's last handshake.
    _senders: dict[str, ActorRef[Any]] = field(default_factory=dict)
    # Members that have replied; True if they know this member's directory id.
    _replied: dict[str, bool] = field(default_factory=dict)
    # Members that have accepted this one.
    _accepted: dict[str, ActorRef[Any]] = field(default_factory=dict)
    # The newest protocol that this member has in common with each other member.
    _protocols: dict[str, int] = field(default_factory=dict)
    _other_logs: dict[str, None] = field(default_factory=dict)  # members with another log

    def is_accepted(self, name: str, by: ActorRef[Any] | None) -> bool:
        """True if member `name`, at the reference `by`, has accepted this member."""
        accepted = self._accepted.get(name)
        if accepted is by:
            return True
        if by is None or accepted != by:
            return False
        # Keep the equal reference, so that the faster `is` finds it next time.
        self._accepted[name] = by
        return True

    def endpoint_of(self, name: str) -> str | None:
        """Return the endpoint of the node from which member `name` last sent a handshake."""
        sender = self._senders.get(name)
        return None if sender is None else sender.address.endpoint

    def protocol(self, name: str) -> int:
        """Return the newest protocol that this member and member `name` speak."""
        return self._protocols.get(name, OLDEST_PROTOCOL)

    def _agree_on_protocol(self, message: MemberHandshake | Greeted) -> None:
        if type(message.protocol) is int:
            self._protocols[message.node] = max(OLDEST_PROTOCOL, min(message.protocol, PROTOCOL))

    def prepare(self, effects: Effects, configuration: Configuration) -> None:
        """Write to the log what a change of members, or a snapshot to restore, means for the known
        directory ids. `configuration` is the one in force after `effects`.

        - A removed member may return under the same name with another directory, so its directory
          id is forgotten.
        - A snapshot does not record which members were removed in the entries that it replaces, so
          all directory ids become doubtful.

        Must be called before the effects are carried out, so that no crash can come in between.
        Raises `StoreBroken`.
        """
        log = self._member_state.log
        if effects.restore is not None:
            log.doubt()
        entries = effects.record.entries if effects.record is not None else ()
        changes = [
            Configuration.decode(entry.data) for entry in entries if entry.kind == _CONFIGURATION
        ]
        configurations = (configuration, *changes)
        remaining = set.intersection(*(set(candidate.members) for candidate in configurations))
        removed = [name for name in log.established if name not in remaining]
        if removed:
            log.forget(removed)

    def configure(self, configuration: Configuration) -> None:
        """Apply a new configuration."""
        self._ask_again(
            name for name in configuration.members if not self._knows_directory_of(name)
        )
        for name in configuration.members:
            if name not in self._senders and name != self._member_state.node:
                self.send(name)  # the new member's vote may be needed soon

    def tick(self) -> None:
        """Repeat the handshake with members that have not completed it, perhaps because they were
        not running.
        """
        self._ticks_to_repeat -= 1
        has_first_entry = not self._has_log and self._member_state.core.status().durable > 0
        if self._ticks_to_repeat > 0 and not has_first_entry:
            return
        member_state = self._member_state
        self._ticks_to_repeat = member_state.settings.core.election_ticks
        # The first entries are about to be acknowledged, so the others must know the directory id
        # soon.
        self._has_log |= has_first_entry
        for name in member_state.configuration.members:
            if name == member_state.node:
                continue
            knows_our_id = self._replied.get(name)
            if knows_our_id is None:
                self.send(name)  # The member has not replied yet.
            elif self._has_log and not knows_our_id:
                self.send(name)

    def send(self, name: str) -> None:
        """Send the handshake to a member."""
        ref = self._peers.ref(name)
        if ref is not None:
            self._send_to(ref, asks=not self._knows_directory_of(name))

    def ask_for_proof(self, sender: ActorRef[Any]) -> None:
        """Ask for the handshake of a sender with a member's name and an unknown address. The sender
        may be the member, if this member's configuration is old, and can prove it.
        """
        self._send_to(sender, asks=True)

    def _send_to(self, ref: ActorRef[Any], *, asks: bool) -> None:
        node = self._member_state.node
        log = self._member_state.log
        origin = self._member_state.applier.origin
        if log.group_id:
            handshake = MemberHandshake(
                node, log.group_id, log.folder_id, self._has_log, origin, asks, PROTOCOL
            )
            ref.tell(handshake, self._me)

    def receive(self, handshake: MemberHandshake, sender: ActorRef[Any] | None) -> None:
        """Process the handshake of another member. Raises `StoreBroken`, and `GroupMismatch` if
        most members have started a new log without this one.
        """
        name = handshake.node
        folder_id = handshake.folder_id
        origin = handshake.origin
        for number in (folder_id, origin):
            if type(number) is not int or number not in _NUMBERS:
                return
        if sender is None or not self._is_of_group(handshake, sender, origin):
            return
        if self._senders.get(name) != sender:
            self._remember(name, sender)
            self.send(name)
        elif handshake.asks is True:
            self._ask_again([name])
        self._agree_on_protocol(handshake)
        has_log = handshake.has_log is True
        leader_term = self._member_state.core.status().term if self._member_state.leads else 0
        log = self._member_state.log
        objection = self._objection(name, folder_id, has_log, origin)
        node = self._member_state.node
        group_id = log.group_id
        reply = Greeted(
            node, group_id, folder_id, has_log, origin, objection, leader_term, PROTOCOL
        )
        is_new = (
            has_log
            and not self._knows_directory_of(name)
            and name in self._member_state.configuration.members
        )
        if is_new and not objection:
            log.establish(name, folder_id)
            log.sync_then(partial(self._reply, sender, reply))
        else:
            sender.tell(reply, self._me)

    def receive_reply(self, reply: Greeted, sender: ActorRef[Any] | None) -> None:
        """Process the reply of a member to the handshake. Raises `LogLost`."""
        member_state = self._member_state
        name = reply.node
        if sender is None or not self._is_of_group(reply, sender):
            return
        if reply.folder_id != member_state.log.folder_id:
            return  # the handshake was sent by another node under this member's name
        if self._senders.get(name) != sender:
            self._remember(name, sender)
        self._agree_on_protocol(reply)
        self._replied[name] = reply.has_log is True and not reply.objection
        if not reply.objection:
            self._accepted[name] = sender
            return
        self._accepted.pop(name, None)
        if (reply.has_log, reply.origin) != (self._has_log, member_state.applier.origin):
            return  # the reply is to an old handshake, which is repeated
        if reply.objection == LOST_LOG and self._is_sure(name, reply.leads):
            raise log_lost(member_state, f"{name} recorded that it had a log in another directory")
        self._rejections.add(name, f"the sender rejects this member: {reply.objection!s:.40}")

    def _is_sure(self, name: str, term: Any) -> bool:
        """True if member `name`, which knows this member by another directory id and leads in
        `term` (0: does not lead), must be right.

        A follower may be behind, and not know yet that this member was removed and added again. A
        leader of the current term is not behind, and a founder with an empty log cannot have been
        removed yet. A node outside of the configuration is believed only by a member with an empty
        log, which has nothing to lose.
        """
        core = self._member_state.core.status()
        leads = type(term) is int and 0 < term >= core.term
        is_member = name in core.configuration.members
        has_empty_log = core.last_index == 0
        if leads:
            return is_member or has_empty_log
        return is_member and has_empty_log

    def _remember(self, name: str, sender: ActorRef[Any]) -> None:
        """Record a member that has been started, perhaps again."""
        self._forget(name)
        while len(self._senders) >= _SENDERS_MAX:
            self._forget(next(iter(self._senders)))  # its next message starts a new handshake
        self._senders[name] = sender

    def _forget(self, name: str) -> None:
        self._senders.pop(name, None)
        self._replied.pop(name, None)
        self._accepted.pop(name, None)
        self._protocols.pop(name, None)

    def _objection(self, name: str, folder_id: int, has_log: bool, origin: int) -> str:
        """Return the reason for rejecting a member, or "". Raises `GroupMismatch` if most members
        have another log.
        """
        member_state = self._member_state
        our_origin = member_state.applier.origin
        if our_origin and origin and origin != our_origin:
            self._rejections.add(
                name, "the sender has a different log: the group was bootstrapped twice"
            )
            if name in member_state.configuration.members:
                self._other_logs[name] = None
            if reached(member_state.configuration, self._other_logs):
                raise GroupMismatch(member_state.group, member_state.node, _RESTARTED_WITHOUT_US)
            return OTHER_LOG
        self._other_logs.pop(name, None)
        if self._has_lost(name, folder_id, has_log):
            self._rejections.add(
                name, "the sender has lost its log and restarted with an empty data directory"
            )
            return LOST_LOG
        return ""

    def _has_lost(self, name: str, folder_id: int, has_log: bool) -> bool:
        """True if member `name` is known to have had a log in another directory."""
        recorded_id = self._member_state.log.established.get(name, folder_id)
        if folder_id == abs(recorded_id):
            return False
        if recorded_id > 0:
            return True
        # A negative id is in doubt: the member may have been replaced. But a replacement gets its
        # vote only after it has a log.
        return not has_log and self._member_state.configuration.votes(name)

    def _knows_directory_of(self, name: str) -> bool:
        return self._member_state.log.established.get(name, 0) > 0

    def _ask_again(self, names: Iterable[str]) -> None:
        """Have a later `tick` repeat the handshake with these members."""
        for name in names:
            if name in self._replied:
                self._replied[name] = False

    def _reply(self, sender: ActorRef[Any], reply: Greeted, error: BaseException | None) -> None:
        """Send a reply once the confirmed directory id is durable, or report a failed sync."""
        if error is None:
            sender.tell(reply, self._me)
        else:
            self._me.tell(NotSynced(error))

    def _is_of_group(
        self, message: MemberHandshake | Greeted, sender: ActorRef[Any], origin: int = 0
    ) -> bool:
        """Return whether a message has this group's id, and may come from the member that it names.

        A sender at an unexpected address is believed if `origin` is this member's log id.
        """
        if message.group_id != self._member_state.log.group_id or not can_be_name(message.node):
            return False
        if (
            self._peers.has_moved(message.node, sender)
            and origin == self._member_state.applier.origin != 0
        ):
            self._peers.show(message.node, sender)  # only a member of this log knows its id
        return self._peers.objection(message.node, sender) is None


_CONFIGURATION = EntryKind.CONFIGURATION
_NUMBERS = range(2**63)
# No group has this many members. The limit is for unknown nodes and made-up names.
_SENDERS_MAX = 1_000
_RESTARTED_WITHOUT_US = (
    "most members have restarted with empty data directories, but this one has not: if that was"
    " intended, empty its directory too"
)
