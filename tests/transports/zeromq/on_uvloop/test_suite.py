"""The suite for transports on uvloop, which has its own `add_reader`."""

from __future__ import annotations

import asyncio
import random

import pytest
from holon_transports.zeromq import ZmqSettings, ZmqTransport

from tests.transports.conformance import Net, TransportSuite

uvloop = pytest.importorskip("uvloop")


class IpcNet(Net):
    def __init__(self, folder) -> None:
        self.folder = folder

    def transport(self, node):
        settings = ZmqSettings(reconnect_first_s=0.01, reconnect_max_s=0.05)
        return ZmqTransport(system_name=node, rng=random.Random(1), settings=settings)

    def endpoint(self, node):
        return f"ipc://{self.folder}/{node}"


class TestOnUvloop(TransportSuite):
    @pytest.fixture
    def net(self, tmp_path):
        return IpcNet(tmp_path)

    async def test_it_is_uvloop_indeed(self, net):
        assert isinstance(asyncio.get_running_loop(), uvloop.Loop)
