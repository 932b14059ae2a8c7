"""Compression of addresses: each address is written out once per session, and sent as a small
number from then on.

The tables are bounded. When a table is full, numbers are assigned again from the first on. That is
safe because a session keeps the order: the receiver learns a number's new meaning before its use.

A *session* is one unbroken exchange of packets between two nodes.
"""

from collections.abc import Hashable

from holon_actors.actors.remote.errors import RemoteProtocolError


class CompressionTable:
    """The numbers that this end has assigned to addresses."""

    __slots__ = ("_by_number", "_capacity", "_last", "numbers")

    def __init__(self, capacity: int) -> None:
        self._capacity = capacity
        self._last = 0
        self._by_number: dict[int, Hashable] = {}
        self.numbers: dict[Hashable, int] = {}

    def assign(self, key: Hashable) -> int:
        """Assign a number to a key that has none. The caller sends the number to the peer."""
        number = self._last % self._capacity + 1
        self._last = number
        replaced_key = self._by_number.get(number)
        if replaced_key is not None:
            del self.numbers[replaced_key]
        self._by_number[number] = key
        self.numbers[key] = number
        return number


class DecompressionTable[T]:
    """The meanings of the numbers that the peer has assigned."""

    __slots__ = ("_capacity", "meanings")

    def __init__(self, capacity: int) -> None:
        self._capacity = capacity
        self.meanings: dict[int, T] = {}

    def learn(self, number: int, meaning: T) -> None:
        """Set the meaning of a number, which may have had another one. Raises
        `RemoteProtocolError`.
        """
        if not 0 < number <= self._capacity:
            raise RemoteProtocolError(f"invalid number {number} for a compressed address")
        self.meanings[number] = meaning
