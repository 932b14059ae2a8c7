"""Decides how far flows may run ahead of their writes. It has no clock and does no I/O.

On a link that carries 1 MB a second, about 2 MB of results may wait for the next write. That many
bytes are the *window*. With a larger one, a stop might not have the time to write them all. With a
smaller one, the round trips at the start and the end of each write would leave the link idle.
"""

WRITE_AIM_S = 2.0  # how long the write of a full window should take
WINDOW_MIN = 256 * 1024  # bytes


class WriteWindow:
    """The bytes that the last write would have carried in `WRITE_AIM_S`.

    `size_max` limits what has to be written if a fast link suddenly becomes slow.
    """

    def __init__(self, size_max: int) -> None:
        self._size_max = size_max
        self.size = WINDOW_MIN

    def note_write(self, written_bytes: int, took_s: float) -> None:
        """Adapt the size to a write that has succeeded."""
        bytes_per_s = written_bytes / max(took_s, 1e-6)
        self.size = min(max(int(bytes_per_s * WRITE_AIM_S), WINDOW_MIN), self._size_max)

    def reset(self) -> None:
        """Return to the smallest size, as after a write that has failed."""
        self.size = WINDOW_MIN
