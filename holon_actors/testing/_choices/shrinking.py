"""Simplifies a failing run, as long as it fails in the same way.

First faults are turned off one by one. Then draws are set to 0, the simplest choice, in smaller and
smaller groups: a form of delta debugging (Zeller and Hildebrandt, 2002) on the tape. After such a
change the program may ask for other draws than the tape has. Each of those is 0.

A *draw* is one random choice of a run: an integer below a bound. Each purpose, such as the network,
has its own *stream* of draws, and a *tape* records all streams of a run.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from holon_actors.testing._choices.tape import Tape

if TYPE_CHECKING:
    from holon_actors.testing.failure import Run

# The faults come first, as they explain most, and the order of callbacks last, as it has by far the
# most draws.
_STREAMS = ("plan", "net", "disk", "clock", "work", "sched")
# Draws with these labels are not set to 0: seed 0 is not simpler than any other.
_KEPT_LABELS = ("seed",)
_SEEDS_TRIED = 4


@dataclass(slots=True, eq=False, repr=False)
class Shrinker:
    """Searches for the simplest failing run, starting from `best`.

    `_attempt(faults, source)` runs the program with a tape or a seed. It returns the attempt if
    that fails in the same way, else None. The search ends when `_expired()` returns True.
    """

    _attempt: Callable[[Any, Tape | int], Run | None]
    _expired: Callable[[], bool]
    best: Run

    def run(self) -> Run:
        """Return the simplest attempt that was found."""
        self._leave_out_faults()
        for stream in _STREAMS:
            self._zero_draws(stream)
        return self.best

    def _try(self, faults: Any, source: Tape | int) -> bool:
        better = None if self._expired() else self._attempt(faults, source)
        if better is not None:
            self.best = better
        return better is not None

    def _leave_out_faults(self) -> None:
        for name in tuple(getattr(self.best.faults, "active", ())):
            fewer = self.best.faults.without(name)
            # Without this fault, the run of the tape may pass. Then a few seeds are tried, in case
            # one of them fails.
            sources: list[Tape | int] = [self.best.tape, *range(_SEEDS_TRIED)]
            for source in sources:
                if self._try(fewer, source):
                    break

    def _zero_draws(self, stream: str) -> None:
        """Set as many draws of a stream to 0 as possible, in ever smaller groups."""
        size = len(_nonzero(self.best.tape, stream))
        while size and not self._expired():
            progress = self._zero_pieces(stream, size)
            if size == 1 and not progress:
                break
            size = max(1, size // 2)
        if stream == "work":
            self._halve(stream)

    def _zero_pieces(self, stream: str, size: int) -> bool:
        """Try to set each group of `size` draws that are not 0 to 0, from the end. Returns True if
        any group could be.
        """
        progress = False
        place = len(_nonzero(self.best.tape, stream))
        while place > 0 and not self._expired():
            nonzero = _nonzero(self.best.tape, stream)
            place = min(place, len(nonzero))
            piece = nonzero[max(0, place - size) : place]
            place -= size
            if piece and self._try(self.best.faults, _changed(self.best.tape, stream, piece)):
                progress = True
        return progress

    def _halve(self, stream: str) -> None:
        """Halve numbers that cannot be 0, as long as the run still fails."""
        for place in reversed(_nonzero(self.best.tape, stream)):
            while not self._expired():
                draws = self.best.tape.streams.get(stream, ())
                if place >= len(draws) or draws[place].value < 2:
                    break
                changed = _changed(self.best.tape, stream, [place], draws[place].value // 2)
                if not self._try(self.best.faults, changed):
                    break


def _nonzero(tape: Tape, stream: str) -> list[int]:
    """Return the places of the draws that could still be set to 0."""
    draws = tape.streams.get(stream, ())
    return [i for i, (label, _, value) in enumerate(draws) if value and label not in _KEPT_LABELS]


def _changed(tape: Tape, stream: str, places: list[int], value: int = 0) -> Tape:
    """Return a tape in which the draws of one stream have `value` at these places."""
    draws = list(tape.streams[stream])
    for place in places:
        draws[place] = draws[place]._replace(value=value)
    return Tape(tape.streams | {stream: tuple(draws)})
