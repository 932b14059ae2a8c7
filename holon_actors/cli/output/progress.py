"""A progress bar for long runs.

The bar appears only on a terminal and after a while, so that quick runs do not import it.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from rich.progress import Progress, TaskID

__all__ = ["ProgressBar", "progress_bar"]

PATIENCE_S = 1.0


@contextmanager
def progress_bar(title: str, total: int | None = None) -> Iterator[ProgressBar]:
    """Show a bar while the block runs, inside a running event loop.

    `total` is the number of steps; without it the bar only shows that the run goes on.
    """
    bar = ProgressBar(title, total)
    timer = None
    if sys.stderr.isatty():
        timer = asyncio.get_running_loop().call_later(PATIENCE_S, bar.show)
    try:
        yield bar
    finally:
        if timer is not None:
            timer.cancel()
        bar.hide()


class ProgressBar:
    """A progress bar, which may not be on the screen yet; `advance` works either way."""

    def __init__(self, title: str, total: int | None) -> None:
        self._title = title
        self._total = total
        self._done = 0
        self._display: Progress | None = None
        self._row: TaskID | None = None

    def advance(self) -> None:
        """Count a finished step."""
        self._done += 1
        self._draw()

    def update(self, done: int, total: int | None) -> None:
        """Take in how many steps are done, and how many there are, if that is known."""
        self._done, self._total = done, total
        self._draw()

    def _draw(self) -> None:
        if self._display is not None and self._row is not None:
            self._display.update(
                self._row, completed=self._done, total=self._total, steps=self._steps
            )

    @property
    def _steps(self) -> str:
        return "" if self._total is None else f"{self._done}/{self._total}"

    def show(self) -> None:
        """Draw the bar, and keep it moving from a thread of its own."""
        from rich.console import Console  # noqa: PLC0415 - not for quick runs
        from rich.progress import (  # noqa: PLC0415
            BarColumn,
            Progress,
            TextColumn,
            TimeElapsedColumn,
        )

        self._display = Progress(
            TextColumn("{task.description}", markup=False),
            BarColumn(),
            TextColumn("{task.fields[steps]}"),
            TimeElapsedColumn(),
            console=Console(stderr=True),
            transient=True,
            redirect_stdout=False,
        )
        self._row = self._display.add_task(
            self._title, total=self._total, completed=self._done, steps=self._steps
        )
        self._display.start()

    def hide(self) -> None:
        """Remove the bar from the screen, if it is there."""
        if self._display is not None:
            self._display.stop()
            self._display = None
