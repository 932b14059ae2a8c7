"""The caller's end of `StoredRef.history`. It needs no store: it asks the key's host for pages.

The caller keeps the position, and the host nothing but an open ask. So any ask may be repeated on
any host, and a slow reader costs the host nothing. `history_serving` is the other end.

A *read* is answered from the store. A *poll* waits for an event behind a position.
"""

import asyncio
import math
from collections.abc import AsyncGenerator, Awaitable, Callable, Hashable, Iterator
from typing import Any, cast

from holon_actors.actors.errors import ActorStopped, AskTimeout, MailboxFull, NodeUnreachable
from holon_actors.actors.kernel.asks.loop_asks import start_on_system_loop
from holon_actors.actors.keyed.router import KeyRef
from holon_actors.actors.keyed.stored_messages import HistoryPage, ReadHistory
from holon_actors.flows.durations import seconds_of
from holon_actors.persistence.codec import values
from holon_actors.persistence.errors import HistoryGap, StoreUnavailable
from holon_actors.stored.core.tails import PAGE_BYTES
from holon_actors.stored.states.declarations import allow_classes_of
from holon_actors.typed_values.setting_checks import Duration, check_integer, require

NUMBER_MAX = 2**62  # A browser may send any number, and a row's key has room for this one.
_FIRST_PAGE_EVENTS = 64  # Later pages follow the size of the events.
_PAGE_EVENTS_MAX = 256  # The store reads so many rows, however large they turn out to be.
_POLL_S = 120.0  # A poll is renewed this often, in case its reply has been lost.
_MOVE_S = 30.0  # A read without `follow` tries other hosts for this long.
_FIRST_BACKOFF_S = 0.005
_BACKOFF_MAX_S = 1.0
_CLOSED_WAIT_S = 0.1


class HistoryReading:
    """One call of `history`. The constructor raises `ConfigError`.

    `load_event` replaces `values.load_event`. With `skips_gaps`, a read continues behind removed
    events, and raises no `HistoryGap`.
    """

    def __init__(
        self,
        ref: KeyRef,
        after: int,
        last: int | None,
        follow: bool,
        timeout: Duration | None,
        read_store: Callable[[ReadHistory], Awaitable[HistoryPage]] | None = None,
        *,
        load_event: Callable[..., Any] | None = None,
        skips_gaps: bool = False,
    ) -> None:
        self._load_event = load_event or values.load_event
        self._skips_gaps = skips_gaps
        self._read_store = read_store  # A reader with this asks no host.
        check_integer("history(after)", after, 0)
        if last is not None:
            check_integer("history(last)", last, 0)
        require("history(follow)", follow, isinstance(follow, bool), "True or False")
        self._timeout_s: float | None = None
        if timeout is not None:
            is_endless = timeout == math.inf
            self._timeout_s = math.inf if is_endless else seconds_of("history(timeout)", timeout)
        self._ref = ref
        self._position = min(int(after), NUMBER_MAX)
        self._last = None if last is None else min(int(last), NUMBER_MAX)
        self._follows = follow
        self._end: int | None = None  # The number of the newest event at the first read.
        self._limit = _FIRST_PAGE_EVENTS
        self.page_start = 0  # The last result of `take_events` begins behind this number.

    async def read_all(self) -> AsyncGenerator[tuple[int, Any]]:
        """See `StoredRef.history`."""
        while (events := await self.take_events()) is not None:
            for numbered_event in events:
                yield numbered_event

    async def take_events(self) -> Iterator[tuple[int, Any]] | None:
        """Return the next events, which may be none, or None at the end."""
        ref = self._ref
        if self._read_store is None and asyncio.get_running_loop() is not ref.system.loop:
            crossing: asyncio.Future[Iterator[tuple[int, Any]] | None]
            crossing = start_on_system_loop(ref, self.take_events)
            return await crossing
        position = self._position
        if self._end is None:
            page = await self._ask_first_page()
        elif self._follows:
            page = await self._ask(ReadHistory(position, self._limit, is_poll=True))
        elif position < self._end:
            page = await self._ask(ReadHistory(position, min(self._limit, self._end - position)))
        else:
            return None
        if page.after != self._position:
            if not self._skips_gaps:
                raise HistoryGap(str(ref.address), self._position, page.after + 1)
            self._position = page.after
        if not self._follows:
            self._end = min(self._end or 0, page.newest)  # A restore may have cut the history.
            # Behind a gap, the page may have events that are newer than this call.
            wanted_count = max(0, self._end - page.after)
            page = HistoryPage(page.after, page.events[:wanted_count], page.newest)
        self.page_start = page.after
        count = len(page.events)
        self._position += count
        if count:
            fitting_count = 1 + count * PAGE_BYTES // sum(map(len, page.events))
            self._limit = min(_PAGE_EVENTS_MAX, 2 * count, fitting_count)
        # Each reader decodes its own objects, so none can change those of another. A dict in place
        # of an object lacks the fields that its class hides, as gateways pass events on.
        by_name = isinstance(ref._actor_class, str)
        numbered = enumerate(page.events, page.after + 1)
        return ((n, self._load_event(data, n, by_name=by_name)) for n, data in numbered)

    async def _ask_first_page(self) -> HistoryPage:
        cls: Any = self._ref._actor_class
        if not isinstance(cls, str):
            allow_classes_of(cls)
        page = await self._ask(ReadHistory(self._position, self._limit, self._last))
        self._end = page.newest
        leaves_start_open = self._position == 0 or self._last is not None
        is_beyond_end = self._position > page.newest and not self._follows
        if leaves_start_open or is_beyond_end:
            self._position = page.after
        return page

    async def _ask(self, request: ReadHistory) -> HistoryPage:
        ref = self._ref
        timeout_s = self._timeout_s
        limit = asyncio.timeout(None if timeout_s == math.inf else timeout_s)
        try:
            async with limit:
                if self._read_store is not None:
                    return await self._read_store(request)
                if self._follows:
                    return await _open_followers(ref).wait_page(ref, request)
                return await _read(ref, request, None if timeout_s is None else math.inf)
        except TimeoutError:
            if timeout_s is None or not limit.expired():
                raise
            raise AskTimeout(ref.address, "history", timeout_s, 0, "no event has come") from None


async def _read(ref: KeyRef, request: ReadHistory, timeout_s: float | None) -> HistoryPage:
    system = ref.system
    host = ref._router.own_host
    if host is not None and ref._key in host.slots:
        # An actor that is about to move has writes in flight of which its next host knows nothing.
        reply: asyncio.Future[HistoryPage] = system.loop.create_future()
        host.take_ask(ref._key, request, None, reply)
        return await reply
    page: HistoryPage = await ask_any_host(ref, request, timeout_s)
    return page


async def ask_any_host(ref: KeyRef, request: object, timeout_s: float | None) -> Any:
    """Ask for a page as for any reply, but go on if the key moves or its host is lost."""
    system = ref.system
    gives_up_at = system.clock() + _MOVE_S
    backoff_s = _FIRST_BACKOFF_S
    while True:
        try:
            return await ref.ask(request, timeout_s)
        except NodeUnreachable:
            if ref._router.is_closed or system.clock() > gives_up_at:
                raise
            await asyncio.sleep(backoff_s)
            backoff_s = min(2 * backoff_s, _BACKOFF_MAX_S)


class _SharedAsk:
    """One ask for all followers of this system that have the same key and position."""

    def __init__(self, ref: KeyRef, request: ReadHistory) -> None:
        self.waiters: dict[asyncio.Future[None], None] = {}
        self.outcome: HistoryPage | Exception | None = None  # This stays None after a shutdown.
        system = ref.system
        self.task = system._start_task(self._ask(ref, request), system._context.copy())
        self.task.add_done_callback(self._wake_waiters)

    async def _ask(self, ref: KeyRef, request: ReadHistory) -> None:
        """Ask whichever host has the key, through moves, crashes and outages."""
        backoff_s = _FIRST_BACKOFF_S
        while self.outcome is None:
            try:
                self.outcome = await ref.ask(request, _POLL_S)
            except AskTimeout:
                backoff_s = _FIRST_BACKOFF_S
            except NodeUnreachable, MailboxFull, StoreUnavailable:
                await asyncio.sleep(backoff_s)
                backoff_s = min(2 * backoff_s, _BACKOFF_MAX_S)
            except Exception as error:  # noqa: BLE001  # The followers get it.
                self.outcome = error

    def _wake_waiters(self, _task: object) -> None:
        for waiter in self.waiters:
            if not waiter.done():
                waiter.set_result(None)


class _Followers:
    """The open asks of the followers of one name. The router knows it as `Followers`."""

    def __init__(self) -> None:
        self._asks: dict[Hashable, _SharedAsk] = {}

    async def wait_page(self, ref: KeyRef, request: ReadHistory) -> HistoryPage:
        """Wait for a follower's next page, for as long as its system runs."""
        if ref._router.has_ended_followers:
            # An actor that follows at each start must not spin.
            await asyncio.sleep(_CLOSED_WAIT_S)
            raise ActorStopped(ref.address, "shutdown")
        # A first read is not shared, as it must not be older than its call.
        place = (ref._key, request.after) if request.is_poll else object()
        shared = self._asks.get(place)
        if shared is None or shared.task.done():
            shared = self._asks[place] = _SharedAsk(ref, request)
        loop = ref.system.loop
        waiter = loop.create_future()
        shared.waiters[waiter] = None
        try:
            await waiter
        finally:
            del shared.waiters[waiter]
            if not shared.waiters and self._asks.get(place) is shared:
                del self._asks[place]
            if not (shared.waiters or loop.is_closed()):
                shared.task.cancel()
        if isinstance(shared.outcome, HistoryPage):
            return shared.outcome
        raise shared.outcome or ActorStopped(ref.address, "shutdown")

    def close(self) -> None:
        """See `Followers`."""
        for shared in self._asks.values():
            shared.task.cancel()


def _open_followers(ref: KeyRef) -> _Followers:
    return cast("_Followers", ref._router.open_followers(_Followers))
