"""The shell around the membership core in `swim`, for a system that listens.

The shell gives the core messages, the time and a timer, and carries out the returned effects: it
sends messages over the links, publishes changes as events, and closes the link to a member that is
down.

Two failure detectors watch other nodes. Links have one in `remote/sessions/`: it ends a session
when the peer has been silent. Membership has one in `detector.py`, and a majority decides.

The *core* makes all decisions, and does no I/O. A *link* is the connection to another node, and the
*agent* is the actor through which each node exchanges membership messages. A *seed* is a node that
the user has named as a way into the cluster. A new member gets a *vote* on whether others are down
once a majority of the voters has seen it.

Once a cluster has a non-voter, the core knows only the voters. The members and their events then
come from the *roster* of `non_voters/`.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
from collections.abc import Callable, Sequence
from dataclasses import field, replace
from functools import partial
from typing import TYPE_CHECKING, Any, TypeAlias

from holon_actors.actors.cluster.effects import Announcement, MembershipEffects, Split, SplitReason
from holon_actors.actors.cluster.errors import InvalidGossip, UnknownMember
from holon_actors.actors.cluster.events import Member, event_of, member_of
from holon_actors.actors.cluster.group_table import GroupMessage
from holon_actors.actors.cluster.groups import ClusterGroups
from holon_actors.actors.cluster.join_attempt import JoinAttempt
from holon_actors.actors.cluster.join_history import JoinHistory
from holon_actors.actors.cluster.member_state import MemberState
from holon_actors.actors.cluster.messages import Gossip, Invite, Join, Message, Ping, Welcome
from holon_actors.actors.cluster.non_voters import wire as roster_wire
from holon_actors.actors.cluster.non_voters.shell import KeeperShell, NonVoterShell, to_peer
from holon_actors.actors.cluster.quorum import voters
from holon_actors.actors.cluster.settings import SwimSettings
from holon_actors.actors.cluster.swim import Swim
from holon_actors.actors.cluster.wire import pack, pack_versions, unpack
from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.kernel.address import Address
from holon_actors.actors.kernel.message import DeadLetterSuppression, message
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.remote.endpoints import endpoint_text, endpoint_url
from holon_actors.actors.remote.sessions.packets import Greeting
from holon_actors.errors import ConfigError
from holon_actors.version import __version__

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem


# The longest wait of a joining node for its vote, in heartbeats after it has become a member.
_VOTE_WAIT_BEATS = 3

PATH = "/system/cluster"

_SPLIT_REASONS: dict[SplitReason, str] = {
    "other-name": "the seed had another system name",
    "not-accepted": "it has not called cluster.join with a seed of this node",
}

_logger = logging.getLogger("holon_actors.remote")


class Membership:
    """The members of a cluster as one node knows them, and that node's own part in it."""

    def __init__(self, system: ActorSystem, groups: ClusterGroups) -> None:
        assert system.endpoint is not None
        self._system = system
        self.groups = groups
        self.settings = SwimSettings.of(system.heartbeat)
        self._core = Swim(
            system.endpoint,
            system.name,
            system.incarnation,
            self.settings,
            system.rng,
            system.clock(),
            self._heard_at,
            version=__version__,
            is_busy=system._remote.is_busy,
        )
        self._roster_shell: KeeperShell | NonVoterShell | None = None
        self._has_called_join = False
        self.history = JoinHistory()
        self.history.may_be_restart = system._platform.may_be_restart(system)
        # References to the agents of other nodes, by address and system name.
        self._refs: dict[tuple[str, str], ActorRef[Any]] = {}
        self._names: dict[str, str] = {}  # system names by seed address
        # The incarnations that have told this node of their own leave, by address. Each change
        # replaces the dict, so that a reader can notice it.
        self.farewells: dict[str, int] = {}
        self._key_names: dict[str, str] = {}  # the `peer` option by seed endpoint
        self._leaves = 0  # how often `leave` was called
        # The joins in progress, by number. A future is resolved when its seed has replied.
        self._joins: dict[int, asyncio.Future[None]] = {}
        # Set when this node has become a voter. `join` waits for it.
        self._vote_given = asyncio.Event()
        # Set when enough members have acknowledged that this node has left.
        self._leave_noticed = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = math.inf
        self.is_closed = False
        self._has_warned_of_limit = False
        # The incarnation of this node and whether it was a member, as last told to the groups.
        self._last_reported = (0, False)
        self.agent: ActorRef[Any] = system._spawn_own(Agent, self._take, name="cluster")

    # --- members ---

    @property
    def version(self) -> int:
        """A number that stays the same for as long as the present members do."""
        version = self._core.table_version
        if self._roster_shell is not None:
            version += self._roster_shell.core.roster.version
        return version

    @property
    def is_voter(self) -> bool:
        """False if this node has joined with `voter=False`."""
        return not isinstance(self._roster_shell, NonVoterShell)

    @property
    def me(self) -> MemberState:
        """The state of this node."""
        if self._roster_shell is None:
            return self._core.me
        return self._roster_shell.core.roster.me.to_member_state()

    def list_states(self) -> Sequence[MemberState]:
        """Return the states of all members, with that of this node."""
        if self._roster_shell is None:
            return self._core.members
        rows = list(self._roster_shell.core.roster.rows.values())  # Tools call from other threads.
        return [row.to_member_state() for row in rows]

    def find_non_voters(self) -> set[str]:
        """Return the `Member.address` of each non-voter."""
        if self._roster_shell is None:
            return set()
        rows = list(self._roster_shell.core.roster.rows.values())
        return {endpoint_url(row.address) for row in rows if not row.is_voter}

    def find_members_with_vote(self) -> set[str]:
        """Return the `Member.address` of each present voter whose vote counts."""
        present = [member_state for member_state in self.list_states() if member_state.present]
        return {endpoint_url(address) for address in voters(present)} - self.find_non_voters()

    def list_members(self) -> list[Member]:
        """See `Cluster.members`."""
        return sorted(
            (member_of(member_state) for member_state in self.list_states()),
            key=lambda member: (member.name, member.address or ""),
        )

    def down(self, member: Member | str) -> None:
        """See `Cluster.down`."""
        core = self._core
        address = self._find(member)
        if address == core.me.address:
            raise ConfigError("cluster.down: a node cannot declare itself down; use leave()")
        if self._system._keyed is not None:
            self._system._keyed.protocol.note_down_by_hand()
        if self._roster_shell is None:
            self.apply(core.down(address, self._system.clock()))
        else:
            self._roster_shell.down(address)

    def return_as_new(self) -> None:
        """Take a new incarnation, as if this node had heard that it is down."""
        if isinstance(self._roster_shell, NonVoterShell):
            self._roster_shell.return_as_new()
        else:
            now = self._system.clock()
            self._core.hear_of(self._core.me.ended("down"), now)
            self.apply(self._core.tick(now))

    def _find(self, member: Member | str) -> str:
        """Return the address under which the core knows a member."""
        name = member
        if isinstance(name, Member):
            name = name.address or name.name
        matches = [
            member_state
            for member_state in self.list_states()
            if name in (member_state.name, member_state.address, member_of(member_state).address)
        ]
        # A member that is gone counts only if no present member has that name.
        candidates = [member_state for member_state in matches if member_state.present] or matches
        if len(candidates) != 1:
            addresses = tuple(str(member_of(member_state).address) for member_state in candidates)
            raise UnknownMember(name, addresses)
        return candidates[0].address

    # --- joining and leaving ---

    def _choose_role(self, *, voter: bool) -> None:
        """Give this node its role at its first join. Raises `ConfigError` if it has the other."""
        if voter != self.is_voter:
            if self._has_called_join:
                raise ConfigError(
                    f"cluster.join(voter={voter}): {self._system.name} has called join with"
                    f" voter={not voter} before, and only a restart changes the role of a node"
                )
            if self._roster_shell is not None or len(self._core.members) > 1:
                raise ConfigError(
                    f"cluster.join(voter=False): {self._system.name} is a voter already, because"
                    " other nodes use it as a seed. Take it out of their seeds, and restart it"
                )
            self._roster_shell = NonVoterShell(self, self._core)
        self._has_called_join = True

    async def join(self, urls: list[str], timeout: float, *, voter: bool) -> None:
        """See `Cluster.join`."""
        if not urls:
            raise ConfigError("cluster.join: the list of seeds is empty")
        # A call with an invalid endpoint must raise here, before it fixes the role.
        seeds = [endpoint_text(url) for url in urls]
        has_other_seeds = set(seeds) != {self._core.me.address}
        keyed = self._system._keyed
        try:
            if keyed is not None and has_other_seeds and not self._has_company():
                # The same keys may have actors in the other cluster.
                await keyed.give_up_all_keys(timeout, is_leaving=False)
            self._choose_role(voter=voter)
            self.history.note_attempt(
                seeds, has_other_seeds=has_other_seeds, has_left=not self.me.present
            )
            await self._contact_seeds(urls, timeout)
            self.history.note_success(self._system.clock())
        finally:
            self._note_company()
            if self._system._keyed is not None:
                self._system._keyed.resume_hosting()

    def _has_company(self) -> bool:
        """Return whether this node and at least one other are present members."""
        present = sum(member_state.present for member_state in self.list_states())
        return self.me.present and present > 1

    def _note_company(self) -> None:
        """Count other members as a successful join. A join that has failed may succeed later."""
        history = self.history
        if history.met_seeds_at is None and self.is_voter:
            present = {state.address for state in self.list_states() if state.present}
            history.note_members(present, self._system.clock())
        if (history.is_joining or history.joined_at is None) and self._has_company():
            history.note_success(self._system.clock())

    def become_own_seed(self) -> None:
        """Let the other nodes invite this one back, if it has never joined and may be a seed."""
        history = self.history
        if self._has_called_join or history.joined_at is not None:
            return
        if history.may_be_restart and self.me.present:
            address = self.me.address
            self.apply(self._core.add_seeds({address: address}, self._system.clock()))
            history.note_success(self._system.clock())

    async def _contact_seeds(self, urls: list[str], timeout: float) -> None:
        if isinstance(self._roster_shell, NonVoterShell):
            await self._roster_shell.join(urls, timeout)
            return
        core = self._core
        attempt = JoinAttempt(urls, core.me.address, self._connect, self._ask_to_join)
        leaves_before = self._leaves
        is_welcomed = await attempt.run(timeout, self.settings.gossip_interval_s)
        has_left_meanwhile = self._leaves != leaves_before and not core.me.present
        if self.is_closed or has_left_meanwhile:
            return
        for seed in attempt.seeds:
            self._remember(self._key_names, seed.endpoint, seed.key_name)
        addresses = {seed.endpoint: seed.address for seed in attempt.seeds}
        self.apply(core.add_seeds(addresses, self._system.clock()))
        if is_welcomed:
            self._exchange_rows()
            await self._wait_for_vote()

    def _exchange_rows(self) -> None:
        """See that a voter lists the non-voters when its `join` returns.

        The seed sends its roster before the welcome, and the newcomer merges it right afterwards.
        Otherwise the remote children that the newcomer spawns next would all start on voters.
        """
        if isinstance(self._roster_shell, KeeperShell):
            self._roster_shell.run_round_now()

    async def _wait_for_vote(self) -> None:
        """Wait a short time until the members have given this node its vote.

        Until then the node raises the majority without being able to vote, so the cluster could
        not lose a voter without losing its majority.
        """
        if not self._core.me.voter:
            await _wait_for_next(self._vote_given, _VOTE_WAIT_BEATS * self._system.heartbeat)

    async def _connect(self, endpoint: str, key_name: str) -> str:
        """Connect to the system at a seed. Returns the address that the system gives itself."""
        seed = Address(key_name, PATH, None, endpoint)
        greeting = await self._system._remote.reach(seed).wait_up(seed)
        self._remember(self._names, greeting.endpoint, greeting.name)
        self.history.note_address(endpoint, greeting.endpoint)
        return greeting.endpoint

    def _remember[T](self, values: dict[str, T], endpoint: str, value: T) -> None:
        """Store a value for an endpoint. The oldest values are dropped."""
        values.pop(endpoint, None)
        values[endpoint] = value
        if len(values) > self.settings.members_max:
            del values[next(iter(values))]

    async def _ask_to_join(self, address: str) -> None:
        core = self._core
        clock = self._system.clock
        number, effects = core.join(address, clock())
        welcome = self._system.loop.create_future()
        self._joins[number] = welcome
        self.apply(effects)
        try:
            await welcome
        finally:
            del self._joins[number]
            self.apply(core.end_join(number, clock()))

    async def hand_over_and_leave(self, timeout: float) -> None:
        """Leave. The other members take a node that has left to have no keyed actors."""
        if self._system._keyed is not None:
            await self._system._keyed.leave(timeout)
        await self._leave(timeout)

    async def _leave(self, timeout: float) -> None:
        core = self._core
        if isinstance(self._roster_shell, NonVoterShell):
            await self._roster_shell.leave(timeout)
            return
        self._leaves += 1
        self.apply(core.leave(self._system.clock()))
        if not core.leave_acknowledged:
            # After a timeout, the members' failure detectors will notice that the node is gone.
            await _wait_for_next(self._leave_noticed, timeout)

    async def depart(self, timeout: float) -> None:
        """Leave the cluster and stop, as the system shuts down."""
        if self.me.present:
            await self._leave(min(timeout, self._system.heartbeat))
        self.is_closed = True
        if self._roster_shell is not None:
            self._roster_shell.close()
        if self._timer is not None:
            self._timer.cancel()

    # --- the core's input and effects ---

    def _take(self, packed: _AgentMessage, sender: ActorRef[Any]) -> None:
        """Check a message that the agent has received, and pass it to the core or the groups."""
        source = sender.address.endpoint
        if self.is_closed or source is None:
            return
        if isinstance(packed, roster_wire.RosterMessage):
            self._take_rows(source, packed)
            return
        if not isinstance(packed, ClusterMessage):
            self.groups._receive(packed, sender)
            return
        try:
            message = unpack(
                source, packed.body, self.settings.members_max, packed.versions, packed.to
            )
        except InvalidGossip as error:
            self._system._remote.log.refused(source, str(error))
            return
        if isinstance(self._roster_shell, NonVoterShell):
            if message.to is None or message.to.incarnation >= self._system.incarnation:
                self._roster_shell.reject_join(source)
                return
            # The core only replies that the voter which has had this address is down.
            message = replace(message, to=message.to._replace(is_seed=False))
        if isinstance(message, Gossip | Ping):  # A node that leaves sends these to members only.
            self._note_farewell(source, message)
        self.apply(self._core.receive(source, message, self._system.clock()))

    def _note_farewell(self, source: str, message: Gossip | Ping) -> None:
        """Remember an incarnation that reports its own leave.

        The member table has only the latest incarnation of an address. A node that was blocked
        during a deploy finds both the leave and the join of the next process, in either order.
        """
        for member in message.member_states:
            if member.address == source and member.state == "left":
                farewells = self.farewells.copy()
                self._remember(farewells, source, member.incarnation)
                self.farewells = farewells
                if self._system._keyed is not None:
                    self._system._keyed.step_soon()

    def _take_rows(self, source: str, packed: roster_wire.RosterMessage) -> None:
        try:
            rows = roster_wire.unpack(source, packed)
        except InvalidGossip as error:
            self._system._remote.log.refused(source, str(error))
            return
        if not self._system.incarnation <= packed.to <= self.me.incarnation:
            return  # The message is for another process that has had this address.
        if self._roster_shell is None:
            self._roster_shell = KeeperShell(self, self._core)
        self._roster_shell.receive(source, packed, rows)

    def _tick(self) -> None:
        self._timer = None
        self._timer_at = math.inf
        if not self.is_closed:
            self.apply(self._core.tick(self._system.clock()))

    def apply(self, effects: MembershipEffects) -> None:
        """Carry out what a step of the core has asked for."""
        for address, body in effects.send:
            if isinstance(body, Welcome):
                self._exchange_rows()
            self._send(address, body)
        if isinstance(self._roster_shell, KeeperShell):
            self._roster_shell.follow_voters(effects.changes)
        else:
            self.publish(effects.changes)
        for number in effects.welcomed:
            welcome = self._joins.get(number)
            if welcome is not None and not welcome.done():
                welcome.set_result(None)
        for split in effects.splits:
            self._log_split(split)
        if effects.unlisted:
            self.warn_of_limit(effects.unlisted[0], self.settings.members_max)
        self._resume_waiters()
        self._set_timer()
        for endpoint in effects.contact:
            self._contact(endpoint)

    def publish(self, changes: Sequence[Announcement]) -> None:
        """Have the groups, the links and the subscribers follow the changes of the members."""
        me = self.me
        if changes or self._last_reported != (me.incarnation, me.present):
            self._last_reported = (me.incarnation, me.present)
            self.groups._members_changed()
            self._note_company()
            if self._system._keyed is not None:
                self._system._keyed.step_soon()
        for change in changes:
            if change.kind == "down":
                self._close_link(change.member)
            self._system.events.publish(event_of(change))

    def _contact(self, endpoint: str) -> None:
        """Find out which node runs at the endpoint of a seed, and report it to the core."""
        key_name = self._key_names.get(endpoint, "")
        on_response = partial(self._seed_responded, endpoint)
        self._system._remote.endpoint_probes.start(endpoint, key_name, on_response)

    def _seed_responded(self, endpoint: str, greeting: Greeting) -> None:
        if self.is_closed:
            return
        self._remember(self._names, greeting.endpoint, greeting.name)
        self.history.note_address(endpoint, greeting.endpoint)
        self._note_company()
        self.apply(self._core.seed_responded(endpoint, to_peer(greeting), self._system.clock()))

    def _log_split(self, split: Split) -> None:
        _logger.warning(
            "%s: the system %s runs at the seed %s, but is not a member of this cluster: %s. Nodes"
            " that join it form a separate cluster. Call cluster.join again to merge the two",
            self._system.name,
            split.name,
            endpoint_url(split.endpoint),
            _SPLIT_REASONS[split.reason],
        )

    def warn_of_limit(self, member: MemberState, limit: int) -> None:
        """Warn of the first member for which the member table has had no room."""
        if self._has_warned_of_limit:
            return
        self._has_warned_of_limit = True
        _logger.warning(
            "%s: the cluster has more members than its limit of %d, so they do not all list each"
            " other. This node does not list %s at %s",
            self._system.name,
            limit,
            member.name,
            endpoint_url(member.address),
        )

    def _resume_waiters(self) -> None:
        """Resume the calls of `leave` and `join` that have got what they wait for."""
        core = self._core
        # A leave also stops waiting if the node has joined again meanwhile.
        if core.me.present or core.leave_acknowledged:
            self._leave_noticed.set()
        if core.me.voter:
            self._vote_given.set()

    def _set_timer(self) -> None:
        wake = self._core.next_wake
        if wake == self._timer_at or self.is_closed:
            return
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
        self._timer_at = wake
        if wake < math.inf:
            self._timer = self._system.loop.call_at(wake, self._tick, context=self._system._context)

    def _send(self, address: str, message: Message) -> None:
        is_farewell = isinstance(message, Gossip) and not self._core.me.present
        if self._system._remote.is_busy(address) and not is_farewell:
            # The message would be out of date when read, and the protocol repeats what is lost.
            # Only a farewell is not repeated, and without it the member would assume a crash.
            return
        if is_farewell and self._system._remote.peer_at(address) is None:
            return  # The member may have exited, and the shutdown would wait for a new link.
        name = self._core.name_of(address) or self._names.get(address, "")
        if isinstance(message, Join | Invite):
            # The member table may still have the name of an earlier system at this address.
            name = self._names.get(address, name)
        ref = self._refs.get((address, name))
        if ref is None:
            if len(self._refs) > 2 * self.settings.members_max:
                self._refs.clear()
            ref = self._system._remote.ref(Address(name, PATH, None, address))
            self._refs[address, name] = ref
        addressee = list(message.to or ())
        packed = ClusterMessage(pack(message), pack_versions(message), addressee)
        ref.tell(packed, self.agent)

    def _heard_at(self, address: str) -> float:
        """Return when the member at `address`, which has not replied to a probe, last showed that
        it runs. The link is checked as well, as it may have reached another node.
        """
        self._system._remote.address_checks.doubt(address)
        return self._system._remote.heard_at(address)

    def _close_link(self, member: MemberState) -> None:
        """Close the link to a member that is down, so that watchers of its actors learn it now."""
        peer = self._system._remote.peer_at(member.address)
        is_later_process = peer is not None and peer.incarnation > member.incarnation
        if is_later_process and self._roster_shell is not None:
            return  # Non-voters can bring the news of a death long after the restart.
        self._system._remote.hang_up(member.address, "its node is down")


async def _wait_for_next(event: asyncio.Event, timeout_s: float) -> None:
    """Wait until an event is set again, or the timeout is over."""
    event.clear()
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(event.wait(), timeout_s)


@message(name="holon.cluster")
class ClusterMessage(DeadLetterSuppression):
    """A packed membership message. Such messages are also sent to nodes that may be dead."""

    body: list[Any]
    # Left out of simulation traces, so that a fingerprint does not change with each release.
    versions: list[Any] = field(default_factory=list, metadata={"traced": False})
    to: list[Any] = field(default_factory=list, metadata={"traced": False})  # an `Addressee`


_AgentMessage: TypeAlias = ClusterMessage | GroupMessage | roster_wire.RosterMessage


class Agent(Actor):
    """The actor `/system/cluster`: passes each message of a member, and its sender, to `take`.

    It keeps no state, so a restart loses nothing.
    """

    def __init__(self, take: Callable[[Any, ActorRef[Any]], None]) -> None:
        self._take = take

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        if isinstance(message, _AgentMessage) and sender is not None:
            self._take(message, sender)
