"""The pipelines from a client to its group: one for commands, one for each kind of read.

A *batch* is the calls that are sent in one request. If a client makes one call at a time, each is
sent immediately. Calls made in the same iteration of the event loop share a batch.

While the maximum number of batches is in flight, new calls wait, and are sent together when a batch
returns. So the busier the group is, the larger the batches are, and the cheaper each call is. A
batch is retried, with the same numbers, until it gets a reply or no caller is waiting. The group
detects a repeated command by its number and by the *session* of its client.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from math import inf
from typing import TYPE_CHECKING, Any

from holon_transports import CodecError
from holon_transports.codec import Encoder

from holon_actors.distributed.consensus.apply.entry_codec import CommandPacker
from holon_actors.distributed.consensus.apply.outcomes import (
    EXPIRED,
    NOT_YET,
    UNREADABLE,
    CommandOutcome,
    Refusal,
)
from holon_actors.distributed.consensus.apply.sessions import RESULTS_MAX
from holon_actors.distributed.consensus.client.request_sender import NoReply, RequestSender
from holon_actors.distributed.consensus.core.reasons import TOO_LARGE
from holon_actors.distributed.consensus.errors import (
    NoLeader,
    OutcomeUnknown,
    ProposalTooLarge,
    SessionExpired,
)
from holon_actors.distributed.consensus.settings import RaftSettings
from holon_actors.distributed.consensus.wire import requests
from holon_actors.util.loops.asyncio_private import quiet_shield

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem


# The bytes that are reserved for an entry's header, within `proposal_bytes_max`. They suffice
# because the list `left_out` is short, or its numbers are small.
HEADER_BYTES = 1_024

# How long a member keeps a waiting read before the client sends it again.
_WAIT_S = 60.0
# The most waiting reads that a client has at the group at once.
_WAITS_MAX = 10_000

# The most calls in one batch. Larger batches would add latency without lowering the cost of a call.
_CALLS_MAX = 4_096


@dataclass(slots=True, eq=False, repr=False)
class ClientCall:
    """A command or read, and the future awaited by its caller. The call expires at `ends_at`, by
    the loop's clock.
    """

    sequence: int
    batch: Batch
    future: asyncio.Future[CommandOutcome]
    ends_at: float = inf


@dataclass(slots=True, eq=False, repr=False)
class Batch:
    """Calls in the order of their numbers.

    - `asking`: the batch is on its way to a member, or a member is working on it.
    - `maybe`: a member may have received the batch in an earlier attempt.
    - `reason`: why the last attempt failed.
    - `left_out`: the numbers of calls given up by their callers.
    - `session`: the session in which the batch was last sent.
    - `ends_at`: when the last caller stops waiting, by the loop's clock; infinite if not known.
    """

    body: CommandPacker
    calls: list[ClientCall] = field(default_factory=list)
    left_out: list[int] = field(default_factory=list)
    asking: bool = False
    ends_at: float = inf
    maybe: bool = False
    session: int = 0
    reason: str = "the request has not been sent yet"
    _data: bytes | None = None

    def add(
        self, sequence: int, value: Any, future: asyncio.Future[CommandOutcome]
    ) -> ClientCall | None:
        """Add a call. Returns None if the batch is full. Raises what `CommandPacker.add` does."""
        assert self._data is None, "the batch is in flight"
        if not self.body.add(sequence, value):
            return None
        call = ClientCall(sequence, self, future)
        self.calls.append(call)
        return call

    @property
    def first(self) -> int:
        """The lowest number of a call in the batch."""
        return self.calls[0].sequence

    @property
    def waited_for(self) -> bool:
        """True while at least one caller waits."""
        if len(self.left_out) >= len(self.calls):
            return False
        return any(not call.future.done() for call in self.calls)

    def data(self) -> bytes:
        """Return the encoded body. From then on the batch accepts no more calls."""
        if self._data is None:
            self._data = self.body.data()
        return self._data

    def missed(self, reason: str, maybe: bool) -> None:
        """Record a failed attempt. `maybe`: the member may have received the batch all the same."""
        self.reason = reason
        self.maybe = self.maybe or maybe

    def give_up(self, call: ClientCall) -> None:
        """Leave a call out after its caller has given up, so that the group does not apply the
        command later.
        """
        self.left_out.append(call.sequence)

    def set_outcomes(self, outcomes: list[CommandOutcome]) -> None:
        """Set the outcomes of the calls."""
        for call, outcome in zip(self.calls, outcomes, strict=True):
            if not call.future.done():
                call.future.set_result(outcome)

    def fail(self, error: Exception) -> None:
        """Fail the calls without an outcome."""
        for call in self.calls:
            if not call.future.done():
                call.future.set_exception(error)


@dataclass(eq=False, repr=False)
class Pipeline:
    """Sends batches of one kind of call. `_numbers` returns the next call's number.

    The number of waiting calls is not bounded here: each has a caller awaiting the result.
    """

    _at_once = True  # a call may be sent before `take` has returned

    _system: ActorSystem
    _sender: RequestSender
    _settings: RaftSettings
    _numbers: Callable[[], int]

    def __post_init__(self) -> None:
        settings = self._settings
        self._batches_max = settings.batches_max
        self._calls_max = max(1, min(_CALLS_MAX, RESULTS_MAX // settings.batches_max))
        self._body_max = settings.core.proposal_bytes_max - HEADER_BYTES
        self._waiting: deque[Batch] = deque()  # the last batch still accepts calls
        self._encoder: Encoder | None = None  # the encoder of the last batch sent, for reuse
        self._sequential = True  # the last batch had one call, and no other was in flight
        self._starting = False  # a task for the first waiting batch is about to start
        self._running: dict[Batch, None] = {}  # oldest first

    def take(self, value: Any) -> ClientCall:
        """Add a call. Raises `CodecError` and `ProposalTooLarge`."""
        future: asyncio.Future[CommandOutcome] = self._system.loop.create_future()
        number = self._numbers()
        call = None
        batch = self._waiting[-1] if self._waiting else None
        if batch is not None and not self._full(batch):
            call = batch.add(number, value, future)
        if call is None:
            # The pipeline lets go of the encoder here. If encoding fails, the encoder may have
            # grown large, and is then freed with the batch instead of being reused.
            encoder = self._encoder
            self._encoder = None
            batch = Batch(CommandPacker(self._body_max, encoder))
            call = batch.add(number, value, future)
            assert call is not None, "an empty batch has space"
            self._waiting.append(batch)
        if self._may_go_at_once:
            self._starting = True
            self._system._start_now(self._run())
        elif not self._starting:
            self._start_soon()
        return call

    @property
    def _may_go_at_once(self) -> bool:
        """Whether a new call is sent immediately, without waiting for others to join its batch."""
        # In a system that is shutting down a call fails at once. Its caller may retry in an endless
        # loop, and must let the event loop run.
        if self._system._shutdown is not None:
            return False
        if self._running or self._starting:
            return False
        return self._at_once and self._sequential

    def _full(self, batch: Batch) -> bool:
        body = batch.body
        return (
            body.size >= self._settings.batch_bytes
            or len(batch.calls) >= self._calls_max
            or body.sealed
        )

    def _start_soon(self) -> None:
        """Send the first batch in the next loop iteration; until then it accepts more calls."""
        if self._waiting and len(self._running) < self._batches_max:
            self._starting = True
            self._system._start_task(self._run())

    def close(self, error_for: Callable[[Batch], Exception]) -> None:
        """Fail all calls."""
        for batch in (*self._running, *self._waiting):
            batch.fail(error_for(batch))

    async def _run(self) -> None:
        """Send the oldest waiting batch, and retry it while any of its callers waits."""
        batch = self._waiting.popleft()
        self._encoder = batch.body.encoder
        self._sequential = len(batch.calls) == 1 and not self._running
        self._running[batch] = None
        self._starting = False
        self._start_soon()
        try:
            while batch.waited_for:
                if self._system._shutdown is not None and not self._system._drains_user_tree:
                    raise NoLeader(self._sender.group, 0.0, "the local actor system is shut down")
                await self._attempt(batch)
        except Exception as error:  # noqa: BLE001  # the callers get the error
            batch.fail(self._failure(batch, error))
        finally:
            del self._running[batch]
            if not self._starting:
                self._start_soon()

    async def _attempt(self, batch: Batch) -> None:
        if not await self._ready(batch):
            await self._pause()
            return
        sent_request = None

        def request() -> Any:
            nonlocal sent_request
            sent_request = self._request(batch) if batch.waited_for else None
            batch.asking = sent_request is not None
            return sent_request

        reply, pause_due = await self._sender.ask(request, self._attempt_s(batch))
        batch.asking = False
        if isinstance(reply, NoReply):
            batch.missed(reply.reason, reply.maybe)
            if pause_due:
                await self._pause()
        elif not self._conclude(batch, sent_request, reply):
            await self._pause()

    def _attempt_s(self, batch: Batch) -> float | None:
        """Return how many seconds one member may take to reply, or None for the value in the
        settings.
        """
        return None

    def _failure(self, batch: Batch, error: Exception) -> Exception:
        """Return the error for the callers after an attempt that failed in a way that no retry can
        mend.
        """
        return error

    async def _ready(self, batch: Batch) -> bool:
        """Prepare for sending a batch. Returns False after a failure; `batch.reason` then has the
        reason.
        """
        return True

    def _request(self, batch: Batch) -> Any:
        """Return the request to send for a batch now, or None if all its calls have ended."""
        raise NotImplementedError

    def _conclude(self, batch: Batch, request: Any, reply: requests.Answers) -> bool:
        """Process the reply. Returns False if the batch has to back off before a retry."""
        refusal = requests.common_refusal(reply)
        if refusal is not None:
            return self._on_refusal(batch, request, refusal)
        if len(reply.outcomes) != len(batch.calls):
            # The member has received the request, whatever it has done with it.
            count = f"{len(reply.outcomes)} results for {len(batch.calls)} calls"
            batch.missed(count, maybe=True)
            return False
        batch.set_outcomes(reply.outcomes)
        return True

    def _on_refusal(self, batch: Batch, request: Any, refusal: Refusal) -> bool:
        if refusal.reason == TOO_LARGE and not batch.maybe:
            limit = self._settings.core.proposal_bytes_max
            batch.fail(ProposalTooLarge(len(batch.data()), limit))
            return True
        if refusal.reason == UNREADABLE and not batch.maybe:
            batch.fail(CodecError(refusal.detail))
            return True
        batch.missed(f"{refusal.reason} {refusal.detail}".rstrip(), refusal.unknown)
        return False

    async def _pause(self) -> None:
        jitter = 0.5 + self._system.rng.random()
        await asyncio.sleep(self._settings.pause_s * jitter)


@dataclass(eq=False, repr=False)
class CommandPipeline(Pipeline):
    """Sends commands, always in the same session, so that the group applies a repeated command only
    once.
    """

    _open_session: Callable[[], Awaitable[int | NoReply]]
    _group: str
    session: int = 0  # 0: no session is open
    _opening: asyncio.Future[None] | None = None

    async def _ready(self, batch: Batch) -> bool:
        if self.session == 0:
            missed = await self._ensure_session()
            if missed is not None:
                batch.missed(missed.reason, maybe=False)
        return self.session != 0

    def _request(self, batch: Batch) -> requests.Submit | None:
        if batch.maybe and batch.session != self.session:
            # An earlier attempt may have been applied, and in a new session the group would apply
            # it again.
            self._fail_as_expired(batch)
            return None
        batch.session = self.session
        oldest = next(iter(self._running))
        left_out = list(batch.left_out)
        group_id = self._sender.group_id
        return requests.Submit(self.session, oldest.first, left_out, batch.data(), group_id)

    async def _ensure_session(self) -> NoReply | None:
        """Open a session if necessary, or wait for the session that is being opened."""
        if self._opening is not None:
            await quiet_shield(self._opening)
            return None if self.session else NoReply("no session could be opened", maybe=False)
        self._opening = self._system.loop.create_future()
        try:
            opened = await self._open_session()
            if isinstance(opened, NoReply):
                return opened
            self.session = opened
            return None
        finally:
            self._opening.set_result(None)
            self._opening = None

    def _on_refusal(self, batch: Batch, request: Any, refusal: Refusal) -> bool:
        if refusal.reason != EXPIRED:
            return super()._on_refusal(batch, request, refusal)
        if self.session == request.session:  # otherwise another batch has reset it already
            self.session = 0
        if batch.maybe:
            self._fail_as_expired(batch)
        return True

    def _failure(self, batch: Batch, error: Exception) -> Exception:
        # A command may be applied even if the member cannot send its result, which may be too
        # large.
        if not (batch.asking or batch.maybe):
            return error
        unknown = OutcomeUnknown(self._group, 0.0, f"{type(error).__name__}: {error}")
        unknown.__cause__ = error
        return unknown

    def _fail_as_expired(self, batch: Batch) -> None:
        batch.fail(SessionExpired(self._group, "an earlier attempt may have been applied"))


@dataclass(eq=False, repr=False)
class ReadPipeline(Pipeline):
    """Sends reads. A read changes nothing, so it can be repeated freely."""

    _lease: bool

    def _request(self, batch: Batch) -> requests.Reads:
        return requests.Reads(self._lease, batch.data())

    def _on_refusal(self, batch: Batch, request: Any, refusal: Refusal) -> bool:
        if refusal.reason != NOT_YET:
            return super()._on_refusal(batch, request, refusal)
        batch.set_outcomes([refusal] * len(batch.calls))
        return True


class WaitPipeline(Pipeline):
    """Sends reads again after a `NOT_YET`. Now a read waits at a member. Reads are sent alone,
    as they finish at different times.
    """

    _at_once = False  # the caller sets the deadline of the batch after `take`

    def __post_init__(self) -> None:
        super().__post_init__()
        self._batches_max = _WAITS_MAX
        self._asking: dict[Batch, asyncio.Task[Any]] = {}

    def release(self, batch: Batch) -> None:
        """Cancel the request of a batch that no caller waits for, to free its slot."""
        task = self._asking.get(batch)
        if task is not None:
            task.cancel()

    async def _attempt(self, batch: Batch) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._asking[batch] = task
        try:
            await super()._attempt(batch)
        finally:
            del self._asking[batch]

    def _full(self, batch: Batch) -> bool:
        return True

    def _attempt_s(self, batch: Batch) -> float:
        return _WAIT_S + self._settings.attempt_s

    def _request(self, batch: Batch) -> requests.WaitingRead:
        left_s = batch.ends_at - self._system.loop.time()
        number = self._system.rng.getrandbits(62)
        return requests.WaitingRead(min(_WAIT_S, max(0.0, left_s)), batch.data(), number)
