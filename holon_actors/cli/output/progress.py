"""A progress bar for long runs.

The bar appears only on a terminal and after a while, so that quick runs do not import it.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from holon_actors.cli.output.reporting import printable
from holon_actors.errors import HolonError
from holon_actors.util.values.progress_values import shown_progress

if TYPE_CHECKING:
    from rich.console import Console, RenderableType
    from rich.live import Live

DELAY_S = 1.0  # the time until the bar appears
POLL_S = 0.25  # between two reads of a job's progress

_BAR_WIDTH = 40  # cells, at most


@contextmanager
def progress_bar(title: str, total: int | None = None) -> Iterator[ProgressBar]:
    """Show a bar while the block runs, inside a running event loop.

    `total` is the number of steps; without it the bar only shows that the run goes on.
    """
    bar = ProgressBar(title, total)
    timer = None
    if sys.stderr.isatty():
        timer = asyncio.get_running_loop().call_later(DELAY_S, bar.show)
    try:
        yield bar
    finally:
        if timer is not None:
            timer.cancel()
        bar.hide()


@contextmanager
def job_progress(title: str, read: Callable[[], Awaitable[Any]]) -> Iterator[None]:
    """Show the progress of a job while the block runs. `read` returns its latest value, and is
    called only on a terminal.
    """
    if not sys.stderr.isatty():
        yield
        return
    with progress_bar(title) as bar:
        polling = asyncio.create_task(_poll(read, bar))
        try:
            yield
        finally:
            polling.cancel()


async def _poll(read: Callable[[], Awaitable[Any]], bar: ProgressBar) -> None:
    while True:
        with suppress(HolonError):  # the code that waits for the job reports the error
            bar.report(await read())
        await asyncio.sleep(POLL_S)


class ProgressBar:
    """A progress bar, which may not be on the screen yet; its methods work either way."""

    def __init__(self, title: str, total: int | None) -> None:
        self._title = printable(title)
        self._done = 0
        self._total = total
        self._value: Any = None
        self._display: Live | None = None
        self.update(0, total)

    def advance(self) -> None:
        """Count a finished step."""
        self.update(self._done + 1, self._total)

    def update(self, done: int, total: int | None) -> None:
        """Set the number of finished steps, and the total if it is known."""
        self._done = done
        self._total = total
        if total is None:
            self.report(None)
        else:
            self.report({"done": done, "total": total})

    def report(self, value: Any) -> None:
        """Set the progress to a value that a job has passed to `flows.set_progress`."""
        self._value = value

    def show(self) -> None:
        """Draw the bar, and keep it moving from a thread of its own."""
        from rich.console import Console  # noqa: PLC0415 - not for quick runs
        from rich.live import Live  # noqa: PLC0415

        console = Console(stderr=True)
        started_s = console.get_time()
        self._display = Live(
            console=console,
            get_renderable=lambda: self._line(console, console.get_time() - started_s),
            refresh_per_second=10,
            transient=True,
            redirect_stdout=False,
        )
        self._display.start(refresh=True)

    def _line(self, console: Console, elapsed_s: float) -> RenderableType:
        """Return one line. The message comes last, and is cut off at the edge of the terminal."""
        from rich.progress_bar import ProgressBar as Bar  # noqa: PLC0415
        from rich.text import Text  # noqa: PLC0415

        progress = shown_progress(self._value)
        line = Text(f"{self._title} ", no_wrap=True, overflow="ellipsis")
        if progress.fraction is not None or not progress.text:
            total = None if progress.fraction is None else 1.0
            width = min(_BAR_WIDTH, console.width // 4)
            for segment in console.render(Bar(total, progress.fraction or 0.0, width)):
                line.append(segment.text, segment.style)
            line.pad_right(len(self._title) + 2 + width - len(line))
        parts = (progress.amount, str(timedelta(seconds=int(elapsed_s))), printable(progress.text))
        line.append(" ".join(filter(None, parts)))
        line.truncate(console.width, overflow="ellipsis")
        return line

    def hide(self) -> None:
        """Remove the bar from the screen, if it is there."""
        if self._display is not None:
            self._display.stop()
            self._display = None
