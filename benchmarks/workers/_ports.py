"""Loopback ports for servers whose addresses others must know before they start.

They are below the ephemeral ports, so that no connection takes one before its server does.
"""

import random
import socket
from contextlib import suppress
from itertools import cycle, islice

_PORTS = range(12_000, 20_000)
_candidates = cycle(random.sample(_PORTS, len(_PORTS)))


def free_ports(count: int) -> list[int]:
    """Return ports that are free, and that this process has not returned lately."""
    return list(islice(filter(_is_free, islice(_candidates, len(_PORTS))), count))


def _is_free(port: int) -> bool:
    with suppress(OSError), socket.create_server(("127.0.0.1", port)):
        return True
    return False
