"""Reads server-sent events from the parts of a body, wherever they were cut."""

from __future__ import annotations

__all__ = ["EventReader"]


class EventReader:
    """Keeps what has come of an event until it is whole."""

    def __init__(self) -> None:
        self._line: list[bytes] = []  # the parts of a line without its end
        self._name = ""
        self._data: list[bytes] = []

    def read(self, chunk: bytes) -> list[tuple[str, bytes]]:
        """Return the name and the data of each event that ends in `chunk`."""
        *ends, rest = chunk.split(b"\n")
        events = []
        for end in ends:
            line = b"".join([*self._line, end]).removesuffix(b"\r")
            self._line.clear()
            field, _, value = line.partition(b":")
            if field == b"data":
                self._data.append(value.removeprefix(b" "))
            elif field == b"event":
                self._name = value.strip().decode("utf-8", "replace")
            elif not line:
                if self._data:
                    events.append((self._name, b"\n".join(self._data)))
                self._name, self._data = "", []
        self._line.append(rest)
        return events
