"""What both sides of the `objects-*` works have in common."""

import socket
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Protocol

SEAT_COUNT = 10_000

_DATAGRAMS = socket.socket(type=socket.SOCK_DGRAM)


class Add(Protocol):
    """Adds to the total of a key, and returns the new total."""

    def __call__(self, key: str, amount: int, request_id: str | None = None) -> Awaitable[int]: ...


@dataclass(frozen=True)
class Side:
    """The servers of one system, as its caller sees them."""

    add: Add
    read: Callable[[str], Awaitable[int]]  # Returns the total of a key that has an order.
    add_seats: Callable[
        [int, int], Awaitable[int]
    ]  # Gives the hall the seats from and up to these.
    book: Callable[[int], Awaitable[int]]  # Changes one seat, and returns its count of bookings.
    # Moves 1 from a key to another one, which then calls `report_receipt` with the port.
    transfer: Callable[[str, str, int], Awaitable[int]]
    restart_host: Callable[[], None]  # Kills the Python host, and starts another.


def report_receipt(key: str, port: int) -> None:
    """Tell the caller that a key has handled the message of a transfer."""
    _DATAGRAMS.sendto(key.encode(), ("127.0.0.1", port))
