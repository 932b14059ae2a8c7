"""Group commit: callers that ask for a sync while another runs share the next one.

A *sync* makes written data survive a crash. It covers only data written before it starts, so a
later caller cannot join a running sync.
"""

import asyncio
from collections.abc import Callable, Iterator
from functools import partial
from typing import TypeAlias

# Called when a sync has ended, with the error if it failed, else None.
Told: TypeAlias = Callable[[BaseException | None], None]


class SharedSync:
    """Lets concurrent writers share one `fsync` of a file, directory or log (group commit).

    `begin` starts a sync. It gets a callback, to be called in a later iteration of the event loop
    when the sync has completed. `over` is called at the end of every sync, before the callers that
    wait for it.
    """

    __slots__ = ("_begin", "_loop", "_over", "_waiting", "busy")

    def __init__(self, begin: Callable[[Told], None], over: Told) -> None:
        self._begin = begin
        self._over = over
        self._waiting: list[Told] = []  # the callbacks for the next sync
        self.busy = False  # a sync is running
        # The event loop to which the running sync reports.
        self._loop: asyncio.AbstractEventLoop | None = None

    @property
    def lost(self) -> bool:
        """Return whether a sync can never report completion because its event loop was closed."""
        return self.busy and self._loop is not None and self._loop.is_closed()

    def then(self, told: Told) -> None:
        """Call `told` when a sync has completed that starts now or later, in the loop iteration in
        which it completes.
        """
        self._waiting.append(told)
        if not self.busy:
            self._start()

    def wait(self) -> asyncio.Future[None]:
        """Return a future for the completion of a sync that starts now or later. Cancelling the
        future does not affect other callers.
        """
        end: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.then(partial(conclude, end))
        return end

    def _start(self) -> None:
        waiting = self._waiting
        self._waiting = []
        self.busy = True
        self._loop = asyncio.get_running_loop()
        try:
            self._begin(partial(self._ended, waiting))
        except Exception as error:  # noqa: BLE001  # raised to all waiting callers
            self.busy = False
            _call_all(iter(waiting), error)

    def _ended(self, waiting: list[Told], error: BaseException | None) -> None:
        """Report the end of a sync to the callers in `waiting`, and start the next sync."""
        self.busy = False
        if error is not None:
            # The operating system may report a write error only once, so the next sync could
            # succeed although data was lost. The callers that wait for the next sync get this error
            # as well.
            waiting = waiting + self._waiting
            self._waiting = []
        try:
            _call_all(iter([self._over, *waiting]), error)
        finally:
            if self._waiting and not self.busy:
                self._start()


def _call_all(waiting: Iterator[Told], error: BaseException | None) -> None:
    try:
        for told in waiting:
            told(error)
    except BaseException:
        _call_all(waiting, error)  # after an exception the other callbacks are still called
        raise


def conclude(end: asyncio.Future[None], error: BaseException | None) -> None:
    """Set the result of `end`, or `error` if there is one, unless the future was cancelled."""
    if end.done():
        return  # it was cancelled
    if error is None:
        end.set_result(None)
    else:
        end.set_exception(error)
        end.exception()  # marks it as retrieved: the caller may be cancelled before it sees it
