"""The cell of a *guest*: an actor that runs in this system, but that another node has spawned.

The spawning system is the guest's *home*. It has the actor's mailbox, in a `ForwardingCell`.
`GuestCell` is mixed into the cell for a loop, a thread or a process, and changes three things:

- The guest has the address of the cell at home.
- Home decides about its failures, restarts and time limits.
- It reports which of home's messages it has handled, because home keeps them until then.

Messages from this system do not travel through home, but go directly into the guest's queue.
Otherwise a child's `Terminated` would overtake that child's last message.

A *cell* is the kernel's object for one actor. The *instance* is the object of the user's `Actor`
class, which a restart replaces. A guest is *retired* while it has no instance. Home gives each
message that it sends a *number*, counted from 1, and the reports name messages by those numbers. An
*envelope* is the mailbox entry `(message, sender, reply)`, where `reply` is the future of an ask,
or None.
"""

import math
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from itertools import count, repeat
from typing import Any, Protocol, cast

from holon_actors.actors.kernel.address import Address
from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.cells.flags import BUSY
from holon_actors.actors.kernel.cells.state import State
from holon_actors.actors.kernel.events import ActorFailed
from holon_actors.actors.kernel.mailbox import (
    Envelope,
    OwnSource,
    QueueBase,
    copy_of,
    is_marker,
    is_own_message,
    opened,
)
from holon_actors.actors.kernel.reasons import STOPPED
from holon_actors.actors.kernel.ref import ActorRef, Watcher
from holon_actors.actors.kernel.remote_children.finishing import GuestFinishing
from holon_actors.actors.kernel.signals import Drained, Signal, Terminated
from holon_actors.typed_values.setting_checks import Duration

_popleft = deque.popleft


class Home(Protocol):
    """What a guest knows of its home, and reports to it."""

    ref: ActorRef[Any]  # The reference to the actor's cell at home.
    parent: ActorRef[Any]  # The actor's parent at home.
    shutdown_s: float  # The time that the actor has to stop.
    stash_capacity: int | None  # The most messages that the guest may stash, or None for no limit.
    leaves_at: float  # When the shutdown of this host kills the guest, or infinity.

    def progressed(self) -> None:
        """Report the messages that the `GuestInbox` has noted as handled or stashed, if any."""

    def started(self) -> None:
        """An instance has returned from its first hook."""

    def failed(self, error: BaseException, message: Envelope | None, *, is_late: bool) -> None:
        """The instance has failed, and waits for a decision. `is_late` means it ends anyway."""

    def retired(self) -> None:
        """The instance and its children have ended, for a restart."""

    def stopping(self) -> None:
        """The guest has started to stop, and has dropped the unread messages of home."""

    def stopped(self) -> None:
        """The guest has ended."""

    def watch(self, ref: ActorRef[Any]) -> None:
        """Watch an actor, so that its `Terminated` comes behind the mailbox at home."""

    def unwatch(self, ref: ActorRef[Any]) -> None:
        """Undo `watch`, also when its `Terminated` has been received."""


class GuestInbox(deque[Any], QueueBase):
    """The queue of a guest. It tracks which of home's numbered messages are handled or stashed.

    A message counts as handled when the next one is taken, or at `finish`. The dispatcher thus
    needs no extra call per message. The actor's thread may take messages while the event loop reads
    `handled` and `stashed`.
    """

    __slots__ = (
        "_clock",
        "_on_news",
        "began",
        "capacity",
        "current",
        "handled",
        "is_announced",
        "longest_s",
        "numbers",
        "stashed",
    )

    def __init__(self, clock: Callable[[], float], on_news: Callable[[], None]) -> None:
        super().__init__()
        self.capacity = None
        self.numbers: dict[int, int] = {}  # Home's number for each unread or stashed item, by id.
        self.handled: deque[int] = deque()  # Numbers of handled messages, not reported yet.
        self.stashed: deque[int] = deque()  # Numbers of stashed messages, not reported yet.
        self.longest_s = 0.0  # The time of the slowest handler since the last report.
        self.current = 0  # The number of the message that is being handled, or 0 if it has none.
        self.began = 0.0  # When the current message was taken.
        self.is_announced = False  # Whether `on_news` was called, and its report is still to come.
        self._clock = clock
        self._on_news = on_news  # Called when there are handled messages to report.

    def popleft(self) -> Any:
        item = _popleft(self)
        now = self._clock()
        if self.current:
            self.handled.append(self.current)
            if now - self.began > self.longest_s:
                self.longest_s = now - self.began
            if not self.is_announced:
                self.is_announced = True
                self._on_news()
        self.current = self.numbers.pop(id(item), 0)
        self.began = now
        return item

    def extract(self, is_wanted: Callable[[Any], bool], /) -> list[Any]:
        # `popleft` would note each message as handled.
        items = [_popleft(self) for _ in range(len(self))]
        self.extendleft(item for item in reversed(items) if not is_wanted(item))
        return list(filter(is_wanted, items))

    def finish(self) -> None:
        """Note that the handler of the current message has ended."""
        if self.current:
            self.handled.append(self.current)
            self.longest_s = max(self.longest_s, self._clock() - self.began)
            self.current = 0

    def keep(self, item: Any) -> int:
        """Note that the current message was not handled, but is kept for later as `item`.

        Return home's number for the message, or 0 if it has none.
        """
        number, self.current = self.current, 0
        if number:
            self.numbers[id(item)] = number
        return number


class _Stash(list[Any]):
    """The stash of a guest, which keeps the numbers of its messages."""

    __slots__ = ("_inbox",)

    def __init__(self, inbox: GuestInbox) -> None:
        super().__init__()
        self._inbox = inbox

    def append(self, item: Any) -> None:
        super().append(item)
        number = self._inbox.keep(item)
        if number:
            self._inbox.stashed.append(number)

    def pop(self, index: Any = -1) -> Any:
        # The kernel pops a message only if its handler failed after stashing it.
        item = super().pop(index)
        self._inbox.current = self._inbox.numbers.pop(id(item), 0)
        return item


class GuestCell(Cell):
    """The cell of a guest. It is spawned without an instance, and `start_instance` gives it one."""

    is_guest = True
    has_plain_mailbox = False

    def __init__(self, home: Home, *args: Any) -> None:
        self.home = home
        self.finishing: GuestFinishing | None = None  # Set while the guest prepares to move.
        super().__init__(*args)
        self.inbox = self._queue = GuestInbox(self._dispatcher.clock, self._announce_news)
        self.inbox.capacity = home.stash_capacity  # This limits only the stash, not `append`.
        self._uncommon().stash = _Stash(self.inbox)
        self.report_turns()  # Have `_after_messages` run after each turn, to report to home.
        # The error and the message of a failure about which home has not decided yet.
        self._own_failure: tuple[BaseException, Any] | None = None

    # --- identity ---

    @property
    def address(self) -> Address:
        return self.home.ref.address

    @property
    def path(self) -> str:
        return self.home.ref.path

    __hash__ = ActorRef.__hash__
    __eq__ = ActorRef.__eq__

    def _parent_ref(self) -> ActorRef[Any]:
        return self.home.parent

    # --- as a reference, which outlives this cell if the actor moves ---

    @property
    def _recipient(self) -> ActorRef[Any]:
        """Where messages for this reference go: to this cell while it is alive, and then home."""
        return cast("ActorRef[Any]", super()) if self.is_alive else self.home.ref

    def tell(self, message: Any, sender: ActorRef[Any] | None = None) -> None:
        self._recipient.tell(message, sender)

    async def ask(
        self, message: Any, timeout: Duration | None = None, *, sender: ActorRef[Any] | None = None
    ) -> Any:
        return await self._recipient.ask(message, timeout, sender=sender)

    def ask_future(
        self, message: Any, timeout: Duration | None = None, *, sender: ActorRef[Any] | None = None
    ) -> Future[Any]:
        return self._recipient.ask_future(message, timeout, sender=sender)

    def _ask_blocking(
        self, message: Any, timeout: Duration | None, sender: ActorRef[Any] | None
    ) -> Any:
        return self._recipient._ask_blocking(message, timeout, sender)

    async def send(self, message: Any, sender: ActorRef[Any] | None = None) -> None:
        await self._recipient.send(message, sender)

    def stop(self, *, drain: bool = False) -> None:
        if drain or self.has_stopped:
            self.home.ref.stop(drain=drain)
        else:
            super().stop()

    def kill(self) -> None:
        if self.has_stopped:
            self.home.ref.kill()
        else:
            super().kill()

    def _add_watcher(self, watcher: Watcher) -> None:
        self.home.ref._add_watcher(watcher)

    def _remove_watcher(self, watcher: Watcher) -> None:
        self.home.ref._remove_watcher(watcher)

    # --- messages of home ---

    def take(self, number: int, item: Any) -> None:
        """Queue a message of home. An idle actor handles an ask at once."""
        inbox = self.inbox
        dispatcher = self._dispatcher
        reply = item[2]
        has_trace = len(item) > 3
        is_plain_ask = reply is not None and not has_trace and dispatcher.tracer is None
        if self.finishing is not None:
            inbox.numbers[id(item)] = number
            self.finishing.held.append(item)
            return
        if is_plain_ask and self._idle and dispatcher.may_run_now():
            inbox.current = number
            inbox.began = dispatcher.clock()
            dispatcher.run_now(self, item)
            return
        inbox.numbers[id(item)] = number
        inbox.append(item)
        if not self._scheduled:
            self._schedule()

    def take_all(self, first: int, messages: list[Any], sender: ActorRef[Any] | None) -> None:
        """Queue tells of home, which are numbered from `first`."""
        items = list(zip(messages, repeat(sender), repeat(None)))
        self.inbox.numbers.update(zip(map(id, items), count(first)))
        if self.finishing is not None:
            self.finishing.held += items
            return
        self.inbox.extend(items)
        self._schedule()

    def finish_by_reply(self, number: int) -> bool:
        """Return whether the reply to ask `number` also reports its message as handled.

        It does if the reply is the result of a handler that has just returned on the event loop.
        The inbox then forgets the message, which saves a separate report.
        """
        is_on_loop = self._dispatcher.current is self and not self._flags & BUSY
        if is_on_loop and self.inbox.current == number and not self._replied:
            self.inbox.current = 0
            return True
        return False

    def drain(self) -> None:
        """Stop behind the unread messages."""
        if self.finishing is None:
            self._mark(Drained())
        else:
            self.finishing.held.append((Drained(), None, None, None))

    def notify(self, signal: Terminated) -> None:
        """Queue the news that a watched actor has ended, behind the unread messages."""
        if self.finishing is None:
            self._signal(signal, signal.ref)
        else:
            self.finishing.held.append((signal, signal.ref, None, None))

    def put_back(self, envelope: Envelope) -> None:
        """Like `ProxyCell.put_back`, but keep home's number. Only for a guest in a process."""
        self.inbox.keep(envelope)
        super().put_back(envelope)  # type: ignore[misc]

    def put_back_current(self) -> None:
        self.inbox.keep(self._current)
        super().put_back_current()

    def _announce_news(self) -> None:
        """Have the event loop report the handled messages soon. Any thread may call this."""
        loop = self.system.loop
        call = loop.call_soon if self._dispatcher.on_loop else loop.call_soon_threadsafe
        call(self._read_news)

    def _read_news(self) -> None:
        self.inbox.is_announced = False
        self.home.progressed()

    def _after_messages(self) -> None:
        super()._after_messages()
        if self.inbox.current and not self._flags & BUSY:
            self.inbox.finish()
        self.home.progressed()

    def _handle_signal(self) -> None:
        super()._handle_signal()
        self.home.progressed()

    def _drop_unread_of_home(self) -> None:
        """Drop the unread and stashed messages that came from home, which still has them."""
        inbox = self.inbox
        inbox.finish()
        self._take_unread(lambda item: id(item) in inbox.numbers)
        inbox.numbers.clear()

    def take_local_messages(self) -> list[Envelope]:
        """Remove and return the stashed and unread messages that actors of this system sent."""

        def is_message(item: Any) -> bool:
            is_of_instance = is_marker(item) or is_own_message(item)
            return not (is_of_instance or isinstance(opened(item)[0], Signal))

        return [opened(item) for item in self._take_unread(is_message)]

    def _take_unread(self, is_wanted: Callable[[Any], bool]) -> list[Any]:
        """Remove and return the wanted items of the stash and the inbox. The rest become unread."""
        stash = self._uncommon().stash
        self.inbox.extendleft(reversed(stash))
        stash.clear()
        return self.inbox.extract(is_wanted)

    @property
    def local_depth(self) -> int:
        """The number of unread messages that were sent in this system."""
        if not self.inbox:
            return 0
        items = copy_of(self.inbox)  # The actor's thread may take messages meanwhile.
        return sum(id(item) not in self.inbox.numbers and not is_marker(item) for item in items)

    # --- finishing before a move ---

    def start_finishing(self, limit_s: float, on_finished: Callable[[], None]) -> None:
        """Start no new work, and pause once the work that was begun is done: see `Finishing`."""
        self.stop_finishing()
        self.finishing = GuestFinishing(self, limit_s, on_finished)

    def stop_finishing(self) -> None:
        """Undo `start_finishing`."""
        finishing, self.finishing = self.finishing, None
        if finishing is not None:
            finishing.close()

    def take_unread_of_home(self) -> list[Any]:
        """Remove and return the unread messages and signals that came from home."""
        return self.inbox.extract(self._is_of_home)

    def _has_taken_from_home(self) -> bool:
        return bool(self.inbox.current)

    def _is_of_home(self, item: Any) -> bool:
        if not is_marker(item):
            return id(item) in self.inbox.numbers
        signal = item[0]
        return not (isinstance(signal, Terminated) and self._is_above(signal.ref))

    def _post_own(self, message: Any, source: OwnSource, *, repeats: bool = False) -> None:
        if self.finishing is None or not source.is_timer or self._owed_replies():
            super()._post_own(message, source, repeats=repeats)
        elif not source.is_queued:
            source.is_queued = True
            self.finishing.held.append((message, self, None, source))

    def _unstash(self) -> None:
        finishing = self.finishing
        if finishing is not None:  # The stashed messages would start new work too.
            self._dispatcher.call_on_loop(finishing.check_soon)
        super()._unstash()

    # --- watches ---

    def _watch(self, ref: ActorRef[Any]) -> None:
        if self._is_above(ref):
            super()._watch(ref)
        elif not self.has_stopped:
            self.note_watch(ref)
            self.home.watch(ref)

    def _unwatch(self, ref: ActorRef[Any]) -> None:
        super()._unwatch(ref)
        if not self.has_stopped:
            self.home.unwatch(ref)

    def _next_signal(self) -> Envelope | None:
        envelope = super()._next_signal()
        if envelope is not None:
            signal = envelope[0]
            if isinstance(signal, Terminated):
                self.home.unwatch(signal.ref)
        return envelope

    # --- the lifecycle, as home orders it ---

    def start_instance(self, cause: BaseException | None) -> None:
        """Give a retired guest its next instance. `cause` is the error of a restart."""
        own_failure, self._own_failure = self._own_failure, None
        self.limit.set_total(None)
        if cause is not None:
            error, message = own_failure or (cause, None)
            self.lifecycle.continue_after_move(error, message)
        self.lifecycle.start_instance()

    def retire(self, cause: BaseException) -> None:
        """End the instance for a restart, after its current message."""
        error, message = self._own_failure or (cause, None)
        self.lifecycle.continue_after_move(error, message)
        self.lifecycle.retire()
        self.stop_finishing()

    def resume(self) -> None:
        """Continue after a failure."""
        self._own_failure = None
        if self.state is State.FAILED and self._actor is not None and not self.is_ending:
            self.failures.resume()

    def limit_time(self, seconds: float) -> None:
        """Limit the time that is left for the present stop or restart."""
        if self.is_ending and not self.has_stopped:
            self.limit.set_total(seconds)
            if self._flags & BUSY:
                self.limit.restart_timer()

    def release(self) -> None:
        """Stop without an order from home, within the time limit that home gave at the start."""
        self.lifecycle.stop(STOPPED)
        if not self.limit.covers_all_phases:
            self.limit_time(self.home.shutdown_s)

    def _shutdown_of_class(self) -> float | None:
        return math.inf if self.is_ending else self.home.shutdown_s

    def _pass_failure(self, error: BaseException, message: Any) -> bool:
        is_late = self.is_ending
        if not is_late:
            self._own_failure = (error, message)
        has_message = message is not None or self._current is not None
        envelope = (message, None, None) if has_message else None
        self.home.failed(error, envelope, is_late=is_late)
        return True

    def _publish_failure(self, failed: ActorFailed) -> None:
        self.home.failed(failed.error, (failed.message, None, None), is_late=True)

    def note_state(self, previous: State) -> None:
        state = self.state
        was_starting = previous in (State.STARTING, State.RESTARTING)
        super().note_state(previous)
        if state is State.RUNNING and was_starting:
            self.home.started()
        elif state is State.FAILED and self.is_retired:
            self.home.retired()
        elif state is State.STOPPING:
            if self.finishing is not None:
                self.finishing.held.clear()  # Home still has its messages.
                self.stop_finishing()
            self._drop_unread_of_home()
            self.home.stopping()
        elif state is State.STOPPED:
            self.home.stopped()
