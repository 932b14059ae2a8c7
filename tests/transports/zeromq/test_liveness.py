"""`WatchedChannel.quiet_s`: signs of life that need no event loop, at both ends of a connection."""

from __future__ import annotations

import asyncio
import math
import random
import struct
import sys

import pytest
from holon_transports.zeromq import ZmqSettings, ZmqTransport
from holon_transports.zeromq._dialled import _Phase
from holon_transports.zeromq._liveness import hang_up, is_open, traffic_of

from tests.support.forwarder import Forwarder
from tests.support.waiting import until
from tests.transports.conformance import Node

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports the last byte"),
]


class Site:
    def __init__(self, **settings) -> None:
        self.settings = ZmqSettings(probe_s=0.02, housekeeping_s=0.02, **settings)

    def transport(self, node):
        return ZmqTransport(system_name=node, rng=random.Random(1), settings=self.settings)


@pytest.fixture
def make():
    nodes = []

    def start(name, **settings):
        nodes.append(Node(Site(**settings), name, echo=name == "server"))
        return nodes[-1]

    yield start
    for node in nodes:
        node.transport.close()


async def both_ends(server, client, url):
    dialled = client.transport.dial(url)
    dialled.send([b"hello"])
    await client.wait_frames(1)
    return dialled, server.got[-1][0]


async def test_a_connection_without_frames_is_quiet_only_when_it_is_cut(make):
    server, client = make("server"), make("client")
    async with Forwarder(server.transport.bind("tcp://127.0.0.1:0")) as network:
        ends = await both_ends(server, client, network.url)
        await asyncio.sleep(0.2)
        await until(lambda: all(end.quiet_s() < 0.15 for end in ends))
        network.is_cut = True
        await until(lambda: all(0.3 < end.quiet_s() < math.inf for end in ends))


async def test_a_new_connection_counts_only_when_it_has_carried_a_frame(make):
    server, client = make("server"), make("client")
    dialled, accepted = await both_ends(server, client, server.transport.bind("tcp://127.0.0.1:0"))
    server.transport._listeners[0]._hang_up(accepted.descriptor)
    await until(lambda: dialled._interrupted and dialled._phase is _Phase.READY)
    await until(lambda: accepted.quiet_s() == math.inf)
    assert dialled.quiet_s() == math.inf
    dialled.send([b"again"])
    await client.wait_frames(2)
    assert max(dialled.quiet_s(), accepted.quiet_s()) < math.inf


async def test_a_caller_that_has_left_is_not_taken_for_the_next_one(make, tmp_path):
    server, first, second = make("server"), make("first"), make("second")
    url = server.transport.bind(f"ipc://{tmp_path}/server.sock")
    dialled, gone = await both_ends(server, first, url)
    assert gone.quiet_s() == 0
    dialled.close()
    await until(lambda: gone.quiet_s() == math.inf)
    _, accepted = await both_ends(server, second, url)
    gone.descriptor = accepted.descriptor  # as the operating system may have it
    assert (gone.quiet_s(), accepted.quiet_s()) == (math.inf, 0)


async def test_a_silent_caller_is_kept_while_it_is_connected(make):
    server = make("server", accepted_idle_s=0.05, connected_idle_s=600)
    url = server.transport.bind("tcp://127.0.0.1:0")
    await both_ends(server, make("stays"), url)
    dialled, leaving = await both_ends(server, make("leaves"), url)
    dialled.close()
    await server.wait_until(lambda: server.breaks)
    assert [channel for channel, _ in server.breaks] == [leaving]


def test_a_look_at_a_descriptor_that_a_file_has_by_now_keeps_its_lock(tmp_path):
    fcntl = pytest.importorskip("fcntl")
    lock_request = struct.pack("hhqqi4x", fcntl.F_WRLCK, 0, 0, 0, 0)
    with (tmp_path / "orders.db").open("w") as locked, (tmp_path / "orders.db").open("w") as other:
        fcntl.lockf(locked, fcntl.LOCK_EX)
        assert not is_open(locked.fileno(), "tcp://127.0.0.1:9")
        assert traffic_of(locked.fileno()).quiet_s == math.inf
        hang_up(locked.fileno(), "tcp://127.0.0.1:9")
        # A lock of an open file description conflicts with a POSIX lock of the same process.
        with pytest.raises(BlockingIOError):
            fcntl.fcntl(other, fcntl.F_OFD_SETLK, lock_request)
