"""Sends snapshots to members that need entries that the leader has compacted, and receives them.

The first chunk is sent alone, as the member may reply that it has much of the snapshot already.
After that, several chunks may be in flight. Replies carry the member's offset, or report a gap.

Snapshots share the link with heartbeats and commands, which wait behind the chunks. So this module
has a congestion control of its own, with two rules:

- *Size.* Chunks grow while they hardly wait in queues, and shrink when they wait long.
- *Number.* While commands come, one chunk is in flight at a time. That does not hold for a member
  whose replies always take a tick or more, as its link would then be idle most of the time.

Measured with 1 MiB chunks, one at a time while commands come: 99 of 100 commands take less than 3
times as long as without a snapshot. With 4 MiB chunks they take 4 to 4.6 times as long (two cores,
CPython 3.11).

A snapshot is sent to its end even if there is a newer one by then: otherwise a slow member would
never get a complete one. After an election timeout without a reply, the leader sends again from the
last confirmed offset. After another one it changes to the newest snapshot, as the file of the older
one may be gone.

A *chunk* is a range of the bytes of a snapshot, and is sent as one message. A *tick* is the core's
unit of time. The *shell* is the code around this pure core that has the clock, the disk and the
network.
"""

from dataclasses import dataclass

from holon_actors.distributed.consensus.core._progress import SNAPSHOT, Progress
from holon_actors.distributed.consensus.core._state import CoreState
from holon_actors.distributed.consensus.core.effects import ChunkToSend, ChunkToStore
from holon_actors.distributed.consensus.core.entries import SnapshotMeta
from holon_actors.distributed.consensus.core.inputs import (
    ChunkStored,
    SnapshotReceived,
    SnapshotRejected,
)
from holon_actors.distributed.consensus.core.messages import SnapshotChunk, SnapshotReply


@dataclass(slots=True)
class _Receiving:
    """A snapshot that is being received. Invariant: offset <= taken."""

    meta: SnapshotMeta
    term: int  # the term of the leader that sends the snapshot
    sender: str
    offset: int = 0  # all bytes before this one are stored
    taken: int = 0  # all bytes before this one are stored or being stored
    has_last_chunk: bool = False  # the last chunk is stored or being stored


class SnapshotReceiver:
    """Receives a snapshot in chunks. Only the next expected chunk is stored. To any other chunk the
    follower replies with its position:

    - a chunk that is stored or being stored: the offset up to which the snapshot is stored. The
      reply also shows the leader that a slow write is still in progress;
    - a chunk beyond the expected one: the expected offset and `gap=True`, and the leader sends
      again from there.

    If the log already has the snapshot's last entry, the snapshot only shows that the entries up to
    there are committed, and later entries stay (paper, section 7).
    """

    __slots__ = ("_receiving", "_state")

    def __init__(self, state: CoreState) -> None:
        self._state = state
        self._receiving: _Receiving | None = None

    def on_chunk(self, message: SnapshotChunk) -> None:
        """Take a chunk from the leader of this term."""
        self._state.follow_leader(message.sender)
        if self._is_known(message.meta):
            self._reply(message.meta, message.sender, installed=True)
            return
        receiving = self._receive(message)
        if receiving is None:
            return
        if receiving.has_last_chunk or message.offset < receiving.taken:
            self._reply(receiving.meta, receiving.sender, receiving.offset)
        elif message.offset > receiving.taken:
            self._reply(receiving.meta, receiving.sender, receiving.taken, gap=True)
        else:
            self._store(receiving, message)

    def _store(self, receiving: _Receiving, message: SnapshotChunk) -> None:
        receiving.taken += len(message.data)
        receiving.has_last_chunk = receiving.taken == receiving.meta.size
        self._state.outbox.store_chunk(ChunkToStore(message.meta, message.offset, message.data))

    def _is_known(self, meta: SnapshotMeta) -> bool:
        """Return True if the log has all that the snapshot covers. Those entries then become
        committed.
        """
        log = self._state.log
        if log.matches(meta.index, meta.term):
            log.commit_to(meta.index)
        return meta.index <= log.commit

    def _receive(self, message: SnapshotChunk) -> _Receiving | None:
        """Return the snapshot that the chunk belongs to, or None if a newer one has started."""
        receiving = self._receiving
        if receiving is None or receiving.meta != message.meta:
            if receiving is not None and self._is_older(message, receiving):
                return None
            receiving = _Receiving(message.meta, message.term, message.sender)
            self._receiving = receiving
        receiving.term = message.term
        receiving.sender = message.sender
        return receiving

    def _is_older(self, message: SnapshotChunk, receiving: _Receiving) -> bool:
        return (message.term, message.meta.index) < (receiving.term, receiving.meta.index)

    def on_chunk_stored(self, event: ChunkStored) -> None:
        """Reply with the new offset. The events may come in any order, and late: also for a chunk
        of an earlier attempt.
        """
        receiving = self._receiving
        if receiving is not None and receiving.meta == event.meta:
            receiving.offset = max(receiving.offset, min(event.offset, receiving.taken))
            self._reply(event.meta, receiving.sender, receiving.offset)

    def on_received(self, event: SnapshotReceived) -> None:
        """Replace the log by the snapshot, which is complete."""
        receiving = self._receiving
        if receiving is None or receiving.meta != event.meta:
            return
        self._receiving = None
        if not self._is_known(event.meta):
            self._install(event.meta)
        self._reply(event.meta, receiving.sender, installed=True)

    def on_rejected(self, event: SnapshotRejected) -> None:
        """Drop a damaged snapshot. It restarts with the next chunk that the leader sends."""
        if self._receiving is not None and self._receiving.meta == event.meta:
            self._receiving = None

    def _install(self, meta: SnapshotMeta) -> None:
        state = self._state
        state.log.reset(meta)
        state.journal.reset(meta.index)
        state.outbox.restore(meta)

    def _reply(
        self,
        meta: SnapshotMeta,
        leader: str,
        offset: int = 0,
        installed: bool = False,
        gap: bool = False,
    ) -> None:
        state = self._state
        reply = SnapshotReply(state.node, leader, state.term, meta.index, offset, installed, gap)
        if installed:
            state.outbox.promise(reply)
        else:
            state.outbox.send(reply)


class SnapshotSender:
    """Has the shell send chunks, and takes the replies to them."""

    __slots__ = ("_state",)

    def __init__(self, state: CoreState) -> None:
        self._state = state

    def start(self, name: str, progress: Progress) -> None:
        """Send the newest snapshot from its start."""
        progress.become_snapshot(self._state.log.snapshot)
        progress.snapshot_reply_at = self._state.ticks
        # Assume that no commands come; the first reply shows whether they do.
        progress.idle_replies = self._state.settings.chunks_inflight_max
        progress.idle_index = self._state.log.last_index
        self._send_chunk(name, progress)

    def retry(self, name: str, progress: Progress) -> None:
        """Send the snapshot again from the last confirmed offset if chunks must be lost: the member
        is alive, and no chunk was sent or received for an election timeout.
        """
        ticks = self._state.ticks
        timeout = self._state.settings.election_ticks
        if ticks - max(progress.chunk_sent_at, progress.receiving_at) < timeout:
            return
        given_up = ticks - progress.snapshot_reply_at >= 2 * timeout
        if given_up and progress.meta != self._state.log.snapshot:
            self.start(name, progress)
        else:
            progress.rewind_snapshot(progress.offset)
            progress.shrink_chunks()
            self._send_chunk(name, progress)

    def resend_soon(self, progress: Progress) -> None:
        """Have chunks that may be lost sent again with the member's next heartbeat reply."""
        progress.rewind_snapshot(progress.offset)
        progress.chunk_sent_at = self._state.ticks - self._state.settings.election_ticks
        progress.receiving_at = min(progress.receiving_at, progress.chunk_sent_at)

    def on_reply(self, progress: Progress, message: SnapshotReply) -> bool:
        """Continue at the member's offset. Returns True once the member has the whole snapshot."""
        progress.active = True
        meta = progress.meta
        if progress.state is not SNAPSHOT or meta is None or meta.index != message.index:
            return False
        progress.snapshot_reply_at = self._state.ticks
        if message.installed:
            progress.acknowledge(meta.index)
            progress.become_probe()
            return True
        if 0 <= message.offset <= meta.size:
            self._on_offset(progress, message)
        return False

    def _on_offset(self, progress: Progress, message: SnapshotReply) -> None:
        settings = self._state.settings
        has_advanced = progress.acknowledge_snapshot(message.offset)
        if has_advanced:
            progress.receiving_at = self._state.ticks
        progress.adapt_chunk_bytes(
            self._state.ticks, settings.election_ticks // 4, settings.chunk_bytes
        )
        # The member reports a gap for every chunk that follows a lost one. Only the first report
        # should rewind. Rewinding clears `pipelining`, by which the later reports are recognized.
        is_first_report = progress.pipelining or message.offset < progress.offset
        if message.gap and is_first_report:
            progress.rewind_snapshot(message.offset)
            self._send_chunk(message.sender, progress)
        elif has_advanced:
            self._fill_window(message.sender, progress)

    def _fill_window(self, name: str, progress: Progress) -> None:
        """Send as many chunks as may be in flight."""
        meta = progress.meta
        assert meta is not None
        chunks_max = self._chunks_max(progress)
        end = min(meta.size, progress.offset + chunks_max * self._chunk_bytes(progress))
        while progress.offered < end:
            self._send_chunk(name, progress)

    def _chunks_max(self, progress: Progress) -> int:
        """Return the number of chunks that may be in flight: one while commands come, as commands
        wait behind chunks, and one more with each reply without a command in between. Until chunks
        have grown to the full size, at most two are in flight, as heartbeats would wait too.
        """
        settings = self._state.settings
        if progress.fastest_reply:
            return settings.chunks_inflight_max
        progress.count_idle_reply(self._state.log.last_index)
        if progress.chunk_bytes < settings.chunk_bytes:
            progress.idle_replies = min(progress.idle_replies, 1)
        return min(1 + progress.idle_replies, settings.chunks_inflight_max)

    def _send_chunk(self, name: str, progress: Progress) -> None:
        state = self._state
        meta = progress.meta
        assert meta is not None
        offset = progress.offered
        size = min(self._chunk_bytes(progress), meta.size - offset)
        progress.sent_chunk(size, state.ticks)
        state.outbox.send_chunk(ChunkToSend(name, state.term, meta, offset, size))

    def _chunk_bytes(self, progress: Progress) -> int:
        return min(progress.chunk_bytes, self._state.settings.chunk_bytes)
