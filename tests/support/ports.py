"""Ports of loopback for programs that have to be given theirs. Others bind port 0.

A port that the kernel has picked and that was closed again may go to any outgoing connection before
the program binds it. These ports are below the kernel's range, and each test process has a block of
its own, so nothing else takes them.
"""

from __future__ import annotations

import socket
from itertools import cycle, islice

__all__ = ["free_ports", "is_listening"]

_FIRST, _END = 20_000, 32_000  # above Ray's workers, below the ephemeral ports
_BLOCK = 300


def _claim_block() -> range:
    """Return a block of ports. Its first one stays bound, as a lock, until the process exits."""
    for first in range(_FIRST, _END, _BLOCK):
        with socket.socket() as lock:
            try:
                lock.bind(("127.0.0.1", first))
            except OSError:
                continue
            lock.detach()
        return range(first + 1, first + _BLOCK)
    raise RuntimeError("all blocks of ports are taken by other test processes")


_ports = cycle(_claim_block())


def _is_free(port: int) -> bool:
    with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
        try:
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def free_ports(count: int) -> list[int]:
    """Return different ports that are free for TCP and UDP."""
    ports = list(islice(filter(_is_free, islice(_ports, _BLOCK - 1)), count))
    if len(ports) < count:
        raise RuntimeError(f"this process has fewer than {count} free ports")
    return ports


def is_listening(port: int) -> bool:
    """Return whether a port accepts connections."""
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
