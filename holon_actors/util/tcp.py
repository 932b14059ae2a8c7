"""What only the kernel knows or can do about a socket: count unsent bytes, and close a port without
resetting a connection. Both need Linux, and do nothing elsewhere.
"""

import asyncio
import socket
import struct
import sys
from collections.abc import Iterable
from contextlib import suppress

if sys.platform == "linux":
    import fcntl
    import termios

BACKLOG = 2048  # connections that may wait to be accepted
HANDSHAKE_S = 0.1  # the time for a client that is connecting to finish, and to send its request
BUSY_S = 1.0  # A port counts as busy for this long after it has accepted a connection.
_HANDSHAKE_STEPS = 10

_SO_ATTACH_FILTER = 26
# A program in classic BPF that drops the first packet of each new connection.
_DROP_SYN = (
    (0x30, 0, 0, 13),  # Load the flags of the TCP header.
    (0x45, 0, 1, 0x02),  # Skip the next instruction unless SYN is set.
    (0x06, 0, 0, 0),  # Drop the packet.
    (0x06, 0, 0, 0xFFFF_FFFF),  # Keep all of it.
)


def count_unsent_bytes(descriptor: int) -> int:
    """Return how many bytes of a socket the kernel has not delivered yet, or 0 if it is closed."""
    if sys.platform == "linux" and descriptor >= 0:
        with suppress(OSError):
            count = fcntl.ioctl(descriptor, termios.TIOCOUTQ, bytes(4))
            return int.from_bytes(count, sys.byteorder)
    return 0


async def finish_handshakes(listeners: Iterable[socket.socket]) -> None:
    """Prepare listening sockets for being closed. The caller must keep accepting meanwhile.

    Closing a port resets the connections that are not accepted yet. Their clients may have sent a
    request, so they cannot retry. This function therefore has the kernel ignore new clients, and
    waits for those that are connecting. An ignored client tries again after a second, as if its
    packet was lost. It is then refused, which is safe to retry, or reaches the next server.
    """
    for listener in listeners:
        _ignore_new_clients(listener)
    # An event loop that was blocked would get no iteration out of a single sleep.
    for _ in range(_HANDSHAKE_STEPS):
        await asyncio.sleep(HANDSHAKE_S / _HANDSHAKE_STEPS)


def _ignore_new_clients(listener: socket.socket) -> None:
    if sys.platform == "linux":
        import ctypes  # noqa: PLC0415  # keeps startup fast

        code = b"".join(struct.pack("HBBI", *instruction) for instruction in _DROP_SYN)
        buffer = ctypes.create_string_buffer(code)
        program = struct.pack("HP", len(_DROP_SYN), ctypes.addressof(buffer))
        with suppress(OSError):  # A sandbox may forbid filters.
            listener.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, program)
