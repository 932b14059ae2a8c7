"""Sends and receives values on the local socket between a system and an attached client.

A stream has no boundaries, so each value goes in a *frame*: its length in four bytes (big-endian),
and then the value in the format of the wire codec. The server's threads use the blocking functions,
and the client uses the async ones.
"""

import asyncio
import socket
import struct
from typing import Any

from holon_transports import CodecError
from holon_transports.codec import dumps, loads

_LENGTH = struct.Struct("!I")
_FRAME_MAX = 64 * 1024 * 1024


def _framed(value: Any) -> bytes:
    data = dumps(value)
    return _LENGTH.pack(len(data)) + data


def _length(head: bytes) -> int:
    length: int = _LENGTH.unpack(head)[0]
    if length > _FRAME_MAX:
        raise CodecError(f"a frame of {length} bytes exceeds the limit of {_FRAME_MAX}")
    return length


def write_blocking(stream: socket.socket, value: Any) -> None:
    """Send a value. Raises `CodecError` or OSError."""
    stream.sendall(_framed(value))


def read_blocking(stream: socket.socket) -> Any:
    """Return the next value. Raises `CodecError`, OSError, or EOFError at the end of the stream."""
    length = _length(_read_exactly(stream, _LENGTH.size))
    return loads(_read_exactly(stream, length))


def _read_exactly(stream: socket.socket, count: int) -> bytes:
    data = bytearray()
    while len(data) < count:
        more = stream.recv(min(count - len(data), 1 << 20))
        if not more:
            raise EOFError
        data += more
    return bytes(data)


def write_value(stream: asyncio.StreamWriter, value: Any) -> None:
    """Send a value. Raises `CodecError`."""
    stream.write(_framed(value))


async def read_value(stream: asyncio.StreamReader) -> Any:
    """Return the next value.

    Raises `CodecError`, OSError, or `asyncio.IncompleteReadError` at the end of the stream.
    """
    length = _length(await stream.readexactly(_LENGTH.size))
    return loads(await stream.readexactly(length))
