"""The actor of a Raft group's member: a thin shell around the core, the log and the state machine.

The actor passes each message to the core and carries out the returned effects at once. Only syncs
and whole snapshots run outside of the event loop; their results come back as messages. Commands and
reads that arrive in the same iteration of the loop go to the core together.

After an error of the disk, the state machine or a step of the core, the memory cannot be trusted,
and the member acknowledges nothing more. It fails its open calls with `MemberStopped` and stops; a
new `RaftGroup` recovers from the disk. Any other error restarts the actor. The core and its
`LastingParts` continue, and clients retry their open calls.

The *core* is the pure Raft algorithm (`core/`). One *step* of it handles one event and returns
*effects*: messages to send, a record to write, committed entries to apply. It counts time in
*ticks*, which this actor sends. A *call* is a request of a client that waits for its reply.
"""

from collections.abc import Callable
from enum import Enum
from functools import partial
from typing import Any, TypeVar
from zlib import crc32

from holon_actors.actors import Actor, ActorRef, LinkBusy, LinkDown, PipeFailed
from holon_actors.actors.errors import AlreadyReplied, NotInHandler
from holon_actors.distributed.consensus import events
from holon_actors.distributed.consensus.apply.outcomes import CommandOutcome, Refusal
from holon_actors.distributed.consensus.core import effects as fx
from holon_actors.distributed.consensus.core import inputs
from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.entries import SnapshotMeta
from holon_actors.distributed.consensus.core.messages import AppendReply, SnapshotChunk
from holon_actors.distributed.consensus.member.calls import MemberCall
from holon_actors.distributed.consensus.member.commit_idle import CommitIdleTimer
from holon_actors.distributed.consensus.member.disk_watch import DiskWatch
from holon_actors.distributed.consensus.member.effect_runner import LastingParts
from holon_actors.distributed.consensus.member.log_writer import NotSynced, Synced
from holon_actors.distributed.consensus.member.member_state import MemberState
from holon_actors.distributed.consensus.member.pending_calls import PendingCalls
from holon_actors.distributed.consensus.member.pending_reads import PendingReads
from holon_actors.distributed.consensus.member.request_handler import RequestHandler
from holon_actors.distributed.consensus.member.snapshotting import NotTaken, Restored, Taken
from holon_actors.distributed.consensus.wire import requests
from holon_actors.distributed.consensus.wire.peer_messages import Packed, SnapshotPart
from holon_actors.errors import HolonError

T = TypeVar("T")

# The share of a tick for which commands are applied in one iteration of the loop. It is small
# because a heartbeat takes several iterations.
_APPLY_TICKS = 0.1


def pass_replies_on(
    replies: tuple[fx.ShellReply, ...], calls: PendingCalls[MemberCall], member_state: MemberState
) -> None:
    """Pass the core's replies on to the waiting calls: end a call, or note the index that it
    awaits.
    """
    for reply in replies:
        kind = type(reply)
        if kind is fx.Placed:
            calls.placed(reply.request, reply.index, reply.term)  # type: ignore[union-attr]
            if reply.index <= member_state.applier.index:  # type: ignore[union-attr]
                reject_passed(reply.index, calls, member_state)  # type: ignore[union-attr]
        elif kind is fx.ReadAt:
            calls.readable(reply.request, reply.index)  # type: ignore[union-attr]
        else:
            call = calls.replied(reply.request)
            if call is None:
                continue
            if isinstance(reply, fx.RequestRejected):
                call.reject(reply.reason, reply.detail, reply.unknown, member_state.make_reply)
            else:
                call.reply([None], member_state.make_reply)


def reject_passed(index: int, calls: PendingCalls[MemberCall], member_state: MemberState) -> None:
    """Reject the calls whose index was applied before their position in the log was known. The
    outcome is unknown here; the client's session has it.
    """
    for call in calls.passed(index):
        call.reject("overtaken", "", True, member_state.make_reply)


class _Mark(Enum):
    """Messages from a member to itself."""

    TICK = "tick"
    FLUSH = "flush"  # Pass the collected commands and reads to the core.
    GO_ON = "go on"  # Apply the next slice of committed entries.
    COMMIT_IDLE = "commit idle"  # Announce the commit index.
    ASK_AGAIN = "ask again"  # Repeat the waiting reads that are due.


# The results of the core's effects. The core waits for each, so none may be lost.
_RESULTS = (
    Synced,
    NotSynced,
    Taken,
    NotTaken,
    Restored,
    SnapshotChunk,
    PipeFailed,
    inputs.ChunkStored,
    inputs.SnapshotReceived,
    inputs.SnapshotRejected,
)


class RaftMember(Actor):
    """The actor of one member."""

    def __init__(self, member_state: MemberState) -> None:
        self._member_state = member_state
        self._core = member_state.core
        self._applier = member_state.applier
        member_state.parts = member_state.parts or LastingParts(member_state, self._cell, self.log)
        parts = self._parts = member_state.parts
        self._calls = parts.calls
        self._apply_queue = parts.apply_queue
        self._peer_transport = parts.peer_transport
        self._writer = parts.writer
        self._snapshots = parts.snapshots
        self._reads = PendingReads(member_state, self._calls, lambda: self._later(_Mark.ASK_AGAIN))
        self._applying = False  # a slice of the queue is being applied or scheduled
        self._snapshot_calls: list[MemberCall] = []  # callers that wait for a snapshot
        self._running = False
        self._handlers: dict[Any, Callable[[Any, ActorRef[Any] | None], None]] = {
            _Mark: self._on_mark,
            bytes: self._on_peer,
            SnapshotPart: self._on_peer,
            requests.TakeSnapshot: self._on_take_snapshot,
            requests.Describe: self._on_describe,
            requests.IsReplicating: self._on_is_replicating,
            requests.Withdraw: self._on_withdraw,
            Synced: self._on_synced,
            NotSynced: self._on_failed,
            Taken: self._on_taken,
            NotTaken: self._on_not_taken,
            Restored: self._on_restored,
            SnapshotChunk: self._on_fetched,
            LinkBusy: self._on_link_down,
            LinkDown: self._on_link_down,
            PipeFailed: self._on_failed,
            inputs.ChunkStored: self._on_event,
            inputs.SnapshotReceived: self._on_event,
            inputs.SnapshotRejected: self._on_event,
        }

    # --- life ---

    def started(self) -> None:
        system = self.system
        member_state = self._member_state
        self._handlers |= self._peer_transport.handlers
        # The random start keeps request numbers apart from those of an earlier instance.
        self._request_handler = RequestHandler(
            member_state,
            self._calls,
            self._step,
            system.clock,
            lambda: self.ref.tell(_Mark.FLUSH),
            system.rng.getrandbits(62),
        )
        self._handlers |= dict.fromkeys(self._request_handler.kinds, self._on_request)
        self._disk_watch = DiskWatch(member_state, self._calls, self._reads, self.log)
        self._commit_idle = CommitIdleTimer(system.loop, lambda: self.ref.tell(_Mark.COMMIT_IDLE))
        system.events.subscribe((LinkBusy, LinkDown), self.ref)
        self._running = True
        tick_s = member_state.settings.tick_s
        # The members on one node tick together, so that their messages are sent together. Different
        # nodes tick at different moments, or they would all start an election at the same one.
        phase_s = tick_s * crc32(member_state.node.encode()) / 2**32
        self.schedule((phase_s - system.clock()) % tick_s, _Mark.TICK, every=tick_s)
        self._peer_transport.tick()
        if (
            member_state.configuration.members
            and member_state.node not in member_state.configuration.members
        ):
            self.log.warning("this member was removed from the group and no longer participates")

    def restarting(self, error: BaseException, message: Any) -> None:
        # The result's handler has not run: an error in it would have stopped the member.
        if isinstance(message, _RESULTS):
            self._parts.unhandled = self._parts.unhandled or message
        self._calls.take_all()  # The callers get `ActorStopped` from their asks.
        if self._running:
            self._commit_idle.close()

    def restarted(self, error: BaseException) -> None:
        self.started()
        self._later(_Mark.GO_ON)
        result = self._parts.unhandled
        self._parts.unhandled = None
        if result is not None:
            self.receive(result, None)

    def stopped(self) -> None:
        member_state = self._member_state
        if not self._running:
            return
        self._commit_idle.close()
        member_state.end(self._cell._failure)
        error = member_state.stopped_error()
        for call in (*self._calls.take_all(), *self._snapshot_calls):
            call.fail(error)
        self._request_handler.close(error)
        self._reads.fail(error)

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        handler = self._handlers.get(type(message))
        if handler is None:
            self.unhandled(message)
            return
        try:
            handler(message, sender)
        except Exception as error:
            is_fatal = isinstance(error, HolonError | OSError) or isinstance(message, _RESULTS)
            if not (is_fatal or self._member_state.stopped):
                raise
            self._fail(error)
            self._end_current()

    def _fail(self, error: BaseException) -> None:
        member_state = self._member_state
        if not member_state.stopped:
            member_state.fail(error)
            expected = isinstance(error, HolonError)  # other errors need their traceback
            self.log.error(
                "the member is stopping: %s",
                member_state.stopped,
                exc_info=None if expected else error,
            )
        self.stop()

    def _call_or_stop(self, work: Callable[..., T], *args: Any) -> T:
        """Call the core or the state machine. An error leaves its work half done, and is fatal."""
        try:
            return work(*args)
        except BaseException as error:
            self._fail(error)
            raise

    def _end_current(self) -> None:
        """Fail the message during which the member has stopped, if it was an ask."""
        try:
            self.defer_reply().fail(self._member_state.stopped_error())
        except AlreadyReplied, NotInHandler:
            # The message was a signal, or its reply is deferred and fails with the other calls.
            pass

    # --- the core ---

    def _step(self, event: inputs.Event) -> None:
        self._call_or_stop(self._run_step, event)

    def _run_step(self, event: inputs.Event) -> None:
        """Pass an event to the core, and carry out the effects that it returns."""
        effects = self._core.step(event)
        if effects.configuration is not None:
            self._peer_transport.prepare(effects, effects.configuration)
            # The configuration changes before the messages are sent, as it may add recipients.
            self._configuration_changed(effects.configuration)
        if effects.messages:
            # Messages go out before the record is written, so that the others write at the same
            # time. They promise nothing that depends on the record.
            self._peer_transport.send(effects.messages)
        if effects.record is not None:
            self._writer.write(effects.record)
        if effects.restore is not None:
            self._restore(effects.restore)
        if effects.leadership is not None:
            self._leadership_changed(effects.leadership)
        if effects.replies:
            # Replies follow the change of leader, as they contain the leader's name.
            pass_replies_on(effects.replies, self._calls, self._member_state)
        if effects.committed:
            self._apply_queue.add(effects.committed)
            if self._member_state.leads:
                self._commit_idle.committed()
        if effects.chunks or effects.to_store is not None or effects.rejected:
            self._take_rare_effects(effects)
        if self._snapshots.restoring is None:
            self._apply_if_due(event)

    def _apply_if_due(self, event: inputs.Event) -> None:
        """Apply committed entries, or serve the due reads if there is nothing to apply now.

        A follower puts off applying while its log is being synced, unless one of its own callers
        waits. The leader is waiting for that sync, and applying would take CPU time from it.
        """
        if not self._apply_queue or self._applying:
            self._reads.serve()
            return

        if self._member_state.leads or type(event) is inputs.RecordsStored:
            self._apply()
            return
        waits_for_sync = self._writer.syncing and self._calls.idle
        if not waits_for_sync:
            self._apply()

    def _leadership_changed(self, leadership: fx.Leadership) -> None:
        member_state = self._member_state
        member_state.role = leadership.role
        if (leadership.leader or "") != member_state.leader:
            member_state.leader = leadership.leader or ""
            member_state.feed.push(events.LeaderChanged(leadership.leader, leadership.term))
            self._reads.release()

    def _configuration_changed(self, configuration: Configuration) -> None:
        self._member_state.configuration = configuration
        self._peer_transport.configure(configuration)
        self._member_state.feed.push(
            events.MembersChanged(configuration.voters, configuration.learners, configuration.joint)
        )

    def _take_rare_effects(self, effects: fx.Effects) -> None:
        for chunk in effects.chunks:
            self._snapshots.fetch(self._member_state.node, chunk)
        if effects.to_store is not None:
            self._snapshots.store(effects.to_store)
        for rejected in effects.rejected:
            self._peer_transport.on_rejected(rejected)

    def _on_event(self, event: Any, sender: ActorRef[Any] | None) -> None:
        self._step(event)

    def _on_synced(self, synced: Synced, sender: ActorRef[Any] | None) -> None:
        self._writer.synced(synced.number)
        self._step(inputs.RecordsStored(synced.number))

    def _on_failed(self, failed: NotSynced | PipeFailed, sender: ActorRef[Any] | None) -> None:
        self._fail(failed.error)

    # --- applying ---

    def _apply(self) -> None:
        """Apply one slice of the committed entries, and schedule the next slice if any are left."""
        self._applying = True
        applier = self._applier
        settings = self._member_state.settings
        index_before = applier.index
        time_before = applier.now
        clock = self.system.clock
        ends_at = clock() + settings.tick_s * _APPLY_TICKS
        self._apply_queue.run(settings.apply_slice, lambda: clock() >= ends_at)
        if applier.now > time_before:
            self._member_state.clock.observe(
                applier.now, self.system.clock(), self._member_state.leads
            )
        if applier.index != index_before:
            if self._member_state.feed.heard:
                self._member_state.feed.push(events.Applied(applier.index))
            self._step(inputs.EntriesApplied(applier.index))
            self._reads.applied()
        self._applying = bool(self._apply_queue)
        if self._applying:
            self._later(_Mark.GO_ON)
        if self._snapshot_calls or self._apply_queue.grown(settings):
            self._take_snapshot()

    def _restore(self, meta: SnapshotMeta) -> None:
        self._apply_queue.clear()
        self._reads.release()
        self._snapshots.restore(meta)

    def _on_restored(self, restored: Restored, sender: ActorRef[Any] | None) -> None:
        if restored.meta is not self._snapshots.restoring:
            return  # a newer snapshot is being restored
        self._snapshots.restoring = None
        self._member_state.clock.observe(
            self._applier.now, self.system.clock(), self._member_state.leads
        )
        reject_passed(self._applier.index, self._calls, self._member_state)
        self._step(inputs.EntriesApplied(self._applier.index))
        if self._snapshot_calls:
            self._take_snapshot()

    # --- snapshots ---

    def _take_snapshot(self) -> None:
        if not (self._snapshots.busy or self._snapshots.restoring or self._applier.unfinished):
            self._snapshots.take()
            self._apply_queue.snapshot_taken()

    def _on_taken(self, taken: Taken, sender: ActorRef[Any] | None) -> None:
        self._snapshots.busy = False
        self._reply_to_snapshot_calls([taken.meta.index])
        self._step(inputs.SnapshotTaken(taken.meta))

    def _on_not_taken(self, failed: NotTaken, sender: ActorRef[Any] | None) -> None:
        self._snapshots.busy = False
        self.log.warning("no snapshot could be taken: %s", failed.reason)
        self._member_state.feed.push(events.SnapshotFailed(failed.reason))
        self._reply_to_snapshot_calls([Refusal("snapshot-failed", failed.reason, unknown=False)])

    def _on_fetched(self, chunk: SnapshotChunk, sender: ActorRef[Any] | None) -> None:
        self._peer_transport.send((chunk,))

    def _reply_to_snapshot_calls(self, outcomes: list[CommandOutcome]) -> None:
        calls = self._snapshot_calls
        self._snapshot_calls = []
        for call in calls:
            call.reply(outcomes, self._member_state.make_reply)

    def _on_take_snapshot(
        self, request: requests.TakeSnapshot, sender: ActorRef[Any] | None
    ) -> None:
        call = MemberCall(self.defer_reply())
        index = self._applier.index
        if index == self._core.status().snapshot.index:
            call.reply([index], self._member_state.make_reply)
            return
        self._snapshot_calls.append(call)
        self._call_or_stop(self._take_snapshot)

    # --- requests ---

    def _on_mark(self, mark: _Mark, sender: ActorRef[Any] | None) -> None:
        if mark is _Mark.FLUSH:
            self._request_handler.flush()
        elif mark is _Mark.TICK:
            self._peer_transport.tick()
            for in_transit in self._peer_transport.transit_watch.tick():
                self._step(in_transit)
            self._request_handler.tick()
            self._disk_watch.tick()
            self._reads.expire(self.system.clock())
            if self._snapshots.restoring is None:
                self._request_handler.tell_time(partial(self._call_or_stop, self._applier.deadline))
        elif mark is _Mark.ASK_AGAIN:
            self._call_or_stop(self._reads.ask_again)
        elif mark is _Mark.COMMIT_IDLE:
            self._step(inputs.Lull())
        else:
            self._applying = False
            if self._apply_queue and self._snapshots.restoring is None:
                self._call_or_stop(self._apply)

    def _on_peer(self, message: Packed, sender: ActorRef[Any] | None) -> None:
        received = self._peer_transport.read(message, sender)
        if received is not None:
            self._step(received)
            if type(received) is AppendReply:  # a slow follower may not know the commit index yet
                self._commit_idle.committed()

    def _on_request(self, request: Any, sender: ActorRef[Any] | None) -> None:
        self._request_handler.take(request, self.defer_reply())

    def _on_describe(self, request: requests.Describe, sender: ActorRef[Any] | None) -> None:
        waiting = len(self._calls) + len(self._reads)
        self.reply(self._member_state.status(self.system.clock(), waiting))

    def _on_is_replicating(
        self, request: requests.IsReplicating, sender: ActorRef[Any] | None
    ) -> None:
        self.reply(self._core.is_replicating)

    def _on_withdraw(self, request: requests.Withdraw, sender: ActorRef[Any] | None) -> None:
        if requests.objection_to(request) is None:
            self._reads.withdraw(request.number)

    def _on_link_down(self, down: LinkBusy | LinkDown, sender: ActorRef[Any] | None) -> None:
        member = self._peer_transport.member_at(down.node)
        if member is not None:
            self._step(inputs.Unreachable(member))

    def _later(self, mark: _Mark) -> None:
        """Send a mark in a later iteration of the loop. Sent directly it would be received in the
        current one.
        """
        self.system.loop.call_soon(self.ref.tell, mark)
