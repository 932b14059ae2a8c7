"""Fixtures for coordinators and workers."""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Iterator

import psutil
import pytest


@pytest.fixture
def network_url() -> Iterator[str]:
    """An endpoint in the network, but of this very machine, where nobody listens."""
    hosts = [
        address.address
        for addresses in psutil.net_if_addrs().values()
        for address in addresses
        if address.family == socket.AF_INET
        and not ipaddress.ip_address(address.address).is_loopback
    ]
    if not hosts:
        pytest.skip("this machine has no address but loopback")
    with socket.socket() as held:
        held.bind((hosts[0], 0))
        yield f"tcp://{hosts[0]}:{held.getsockname()[1]}"
