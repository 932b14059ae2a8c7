"""Listeners: which peers are known, for how long, and how many."""

from __future__ import annotations

import asyncio
import random
import time
from socket import create_server
from unittest.mock import patch

import pytest
import zmq
from holon_transports.errors import InvalidEndpoint, TransportClosed
from holon_transports.keys import read_key_pair, write_key_pair
from holon_transports.security import Curve
from holon_transports.zeromq import ZmqSettings, ZmqTransport
from holon_transports.zeromq._identity import new_identity, next_identity

from holon_actors import ActorSystem
from tests.support.line_counts import LineCount
from tests.support.waiting import until
from tests.transports.conformance import Node, send_all, send_until


class Site:
    def __init__(self, **settings) -> None:
        self.settings = ZmqSettings(housekeeping_s=0.02, **settings)

    def transport(self, node):
        return ZmqTransport(system_name=node, rng=random.Random(1), settings=self.settings)


@pytest.fixture
def make():
    nodes = []

    def start(name, *, echo=False, **settings):
        nodes.append(Node(Site(**settings), name, echo=echo))
        return nodes[-1]

    yield start
    for node in nodes:
        node.transport.close()


async def test_who_says_nothing_for_long_is_forgotten_and_may_come_back(make):
    server, client = make("server", accepted_idle_s=0.05), make("client")
    channel = client.transport.dial(server.transport.bind("tcp://127.0.0.1:0"))
    channel.send([b"first"])
    await server.wait_until(lambda: server.breaks)
    assert server.breaks == [(server.got[0][0], "it has been idle for too long")]
    assert server.got[0][0].send([b"into the void"])
    await send_until(channel, [b"second"], lambda: len(server.by_channel) == 2)
    assert client.got == []


async def test_a_newcomer_takes_the_place_of_a_caller_only_after_that_has_left(make):
    server = make("server", echo=True, connections_max=3)
    server.rejection = lambda first_frame, reason: [reason.encode()]
    endpoint = server.transport.bind("tcp://127.0.0.1:0")
    clients = []
    for n in range(4):
        clients.append(make(f"client-{n}"))
        channel = clients[-1].transport.dial(endpoint)
        channel.send([b"%d" % n])
        await clients[-1].wait_frames(1)
    newcomer = clients[-1]
    assert b"connections_max = 3" in newcomer.frames[0][0]
    assert server.frames == [[b"0"], [b"1"], [b"2"]]
    assert server.breaks == []

    clients[1].transport.close()
    await send_until(channel, [b"again"], lambda: [b"echo", b"again"] in newcomer.frames)
    assert [channel for channel, _ in server.breaks] == [server.got[1][0]]


async def test_answers_to_who_has_gone_are_lost_without_a_word(make):
    server, client = make("server"), make("client")
    channel = client.transport.dial(server.transport.bind("tcp://127.0.0.1:0"))
    channel.send([b"hello"])
    await server.wait_frames(1)
    client.transport.close()
    async with asyncio.timeout(30):
        while server.transport._listeners[0]._connection_count._open:  # noqa: ASYNC110
            await asyncio.sleep(0)
    back = server.got[0][0]
    assert all(back.send([b"anyone?"]) for _ in range(5000))
    assert server.breaks == server.drained_channels == []


async def test_one_slow_reader_does_not_hold_up_the_others(make):
    server = make("server", sends_queued_max=4)
    endpoint = server.transport.bind("tcp://127.0.0.1:0")
    slow, quick = make("slow", sends_queued_max=4), make("quick")
    for client in (slow, quick):
        client.transport.dial(endpoint).send([client.name.encode()])
    await server.wait_frames(2)
    to = {frames[0]: channel for channel, frames in server.got}
    slow_driver = next(iter(slow.transport._dialled))._driver
    slow_driver._loop.remove_reader(slow_driver._fd)  # from here on it reads nothing
    block = bytes(100_000)
    taken = 0
    while True:  # the buffers on the way fill up step by step
        if to[b"slow"].send([b"%d" % taken, block]):
            taken += 1
            continue
        server.drained_channels.clear()
        await asyncio.sleep(0.1)  # no event reports that the kernel's buffers are full
        if to[b"slow"] not in server.drained_channels:
            break
    for n in range(100):
        await send_all(server, to[b"quick"], [b"%d" % n])
    await quick.wait_frames(100)
    assert not slow.frames
    slow_driver._loop.add_reader(slow_driver._fd, slow_driver._wake)
    slow_driver.wake_later()
    await server.wait_until(lambda: to[b"slow"] in server.drained_channels)
    await slow.wait_frames(taken)
    assert [frames[0] for frames in slow.frames] == [b"%d" % n for n in range(taken)]


async def test_a_node_may_listen_at_several_places(make, tmp_path):
    server, client = make("server", echo=True), make("client")
    for place in ("tcp://127.0.0.1:0", f"ipc://{tmp_path}/s"):
        client.transport.dial(server.transport.bind(place)).send([place.encode()])
    await client.wait_frames(2)


@pytest.mark.parametrize("endpoint", ["tcp://192.0.2.1:0", "inproc://x", "tcp://nosuch0:1"])
async def test_an_address_of_another_machine_is_no_place_to_listen(endpoint):
    node = Node(Insecure(), "a")
    with pytest.raises(InvalidEndpoint):
        node.transport.bind(endpoint)
    node.transport.close()


class Insecure:
    def transport(self, node):
        return ZmqTransport(system_name=node, rng=random.Random(1), insecure=True)


async def test_a_transport_that_is_closed_or_not_started_takes_no_verbs():
    transport = Insecure().transport("a")
    with pytest.raises(TransportClosed):
        transport.bind("tcp://127.0.0.1:0")
    transport.close()
    node = Node(Insecure(), "a")
    node.transport.close()
    with pytest.raises(TransportClosed):
        node.transport.dial("tcp://127.0.0.1:1")


@pytest.fixture
def raw_dealer():
    """A DEALER without a driver, which reads only when the test calls it."""
    with zmq.Context() as context:
        sockets = []

        def make(endpoint, identity, **options):
            socket = context.socket(zmq.DEALER)
            sockets.append(socket)
            socket.linger = 0
            socket.routing_id = identity
            socket.rcvtimeo = 5000
            for option, value in options.items():
                setattr(socket, option, value)
            socket.connect(endpoint)
            return socket

        yield make
        for socket in sockets:
            socket.close()


async def test_a_peer_that_comes_back_takes_over_from_its_half_open_connection(make, raw_dealer):
    server = make("server", echo=True)
    endpoint = server.transport.bind("tcp://127.0.0.1:0")
    identity = new_identity()
    raw_dealer(endpoint, identity).send(b"before")
    await server.wait_frames(1)
    back = raw_dealer(endpoint, identity)  # the first connection is still open
    back.send(b"after")
    await server.wait_frames(2)
    assert await asyncio.to_thread(back.recv_multipart) == [b"echo", b"after"]
    assert len(server.by_channel) == 1


async def test_a_channel_moves_to_its_newest_connection_and_ends_the_one_before(
    make, raw_dealer, caplog
):
    server = make("server", echo=True)
    endpoint = server.transport.bind("tcp://127.0.0.1:0")
    listener = server.transport._listeners[0]
    first_identity = new_identity()
    raw_dealer(endpoint, first_identity, reconnect_ivl=-1).send(b"first")
    await server.wait_frames(1)
    newest = raw_dealer(endpoint, next_identity(next_identity(first_identity)))
    newest.send(b"newest")
    await server.wait_frames(2)
    await until(lambda: len(listener._connection_count) == 1)
    listener._log_ended()
    assert not caplog.records

    raw_dealer(endpoint, next_identity(first_identity)).send(b"delayed")
    for frame in (b"newest", b"delayed"):
        assert await asyncio.to_thread(newest.recv_multipart) == [b"echo", frame]
    assert len(server.by_channel) == 1


async def test_another_user_cannot_step_into_a_conversation(tmp_path, raw_dealer, caplog):
    (tmp_path / "known").mkdir()
    files = {name: write_key_pair(tmp_path, name) for name in ("server", "a", "b")}
    for each in files.values():
        each.public_path.rename(tmp_path / "known" / each.public_path.name)

    class Keyed:
        def transport(self, node):
            security = Curve(files[node].secret_path, tmp_path / "known")
            return ZmqTransport(system_name=node, rng=random.Random(1), security=security)

    server = Node(Keyed(), "server", echo=True)
    endpoint = server.transport.bind("tcp://127.0.0.1:0")
    identity = new_identity()
    for name in ("a", "b"):
        keys = read_key_pair(files[name].secret_path)
        dealer = raw_dealer(
            endpoint,
            identity,
            curve_publickey=keys.public,
            curve_secretkey=keys.secret,
            curve_serverkey=files["server"].public_key.encode(),
        )
        dealer.send(f"I am {name}".encode())
        if name == "a":
            await server.wait_frames(1)
    await until(lambda: "closed a connection" in caplog.text)
    assert server.frames == [[b"I am a"]]
    server.transport.close()


async def test_room_is_found_even_when_the_descriptor_was_silenced_in_passing(make, raw_dealer):
    server = make("server", sends_queued_max=4)
    endpoint = server.transport.bind("tcp://127.0.0.1:0")
    dealer = raw_dealer(endpoint, new_identity(), rcvhwm=4)
    dealer.send(b"hello")
    await server.wait_frames(1)
    back, taken, block = server.got[0][0], 0, bytes(1_000_000)
    while True:
        if back.send([block]):
            taken += 1
        else:
            server.drained_channels.clear()
            await asyncio.sleep(0.1)  # no event reports that the kernel's buffers are full
            if not server.drained_channels:
                break
    for _ in range(taken - 1):  # all but the one that is kept, while the loop stands still
        dealer.recv()
    time.sleep(0.05)  # noqa: ASYNC251 - so that libzmq has told the socket
    server.transport._listeners[0]._socket.getsockopt(zmq.EVENTS)
    await server.wait_until(lambda: server.drained_channels == [back])
    await asyncio.to_thread(dealer.recv)


@pytest.mark.system
async def test_the_port_of_a_closed_transport_can_be_bound_at_once() -> None:
    for _ in range(50):
        async with ActorSystem("first", bind="tcp://127.0.0.1:0") as system:
            port = int(system.endpoint.rpartition(":")[2])
        create_server(("127.0.0.1", port)).close()


async def test_a_connection_costs_the_same_beside_any_number_of_abandoned_ones(make, raw_dealer):
    async def count_beside(abandoned):
        server = make("server", connections_max=abandoned)
        server.transport._timer.cancel()  # Housekeeping walks all channels, once in a while.
        endpoint = server.transport.bind("tcp://127.0.0.1:0")
        (listener,) = server.transport._listeners
        for number in range(abandoned + 3):
            with LineCount(type(listener).__module__) as count:
                dealer = raw_dealer(endpoint, new_identity())
                dealer.send(b"hello")
                await server.wait_frames(number + 1)
                dealer.close(linger=0)
                await until(lambda: not listener._owners)
        assert [channel for channel, _ in server.breaks] == [
            channel for channel, _ in server.got[:3]
        ]
        assert len(listener._unconnected) == len(listener._channels) == abandoned
        return count.lines

    assert await count_beside(84) < await count_beside(4) + 80


@pytest.mark.parametrize(("iteration_s", "batch"), [(0.001, 32), (0.125, 62), (10.0, 100)])
async def test_only_a_late_loop_reads_more_from_many_peers(make, raw_dealer, iteration_s, batch):
    server = make("server")
    endpoint = server.transport.bind("tcp://127.0.0.1:0")
    for _ in range(50):
        raw_dealer(endpoint, new_identity()).send(b"hello")
    await server.wait_frames(50)
    driver = server.transport._listeners[0]._driver
    driver._wake()  # This leaves no backlog.
    with (
        patch.object(driver, "_loop") as loop,
        patch.object(driver, "_events", return_value=zmq.POLLIN),  # The messages never run out.
        patch.object(driver, "_take", return_value=44) as take,
    ):
        loop.time.return_value = 0.0
        driver._wake()
        assert take.call_count == 32
        loop.time.return_value = iteration_s
        driver._wake()
    assert take.call_count == 32 + batch
