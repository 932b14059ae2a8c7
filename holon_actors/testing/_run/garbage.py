"""Turns automatic garbage collection off while any simulation of the process runs.

The time of a collection depends on all earlier work of the process, and its effects, such as the
end of a generator or a warning, would become part of the run.
"""

import gc
import threading


class _CollectionPause:
    """A context manager that may be nested, and used by several threads at once."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._open_blocks = 0
        self._was_collecting = False

    def __enter__(self) -> None:
        with self._lock:
            if not self._open_blocks:
                self._was_collecting = gc.isenabled()
                gc.disable()
            self._open_blocks += 1

    def __exit__(self, *exc_info: object) -> None:
        with self._lock:
            self._open_blocks -= 1
            if not self._open_blocks and self._was_collecting:
                gc.enable()


collection_pause = _CollectionPause()
