"""A recorded connection that is replayed, whole or damaged, does not deliver its messages again."""

from __future__ import annotations

import asyncio
import contextlib
import random

import psutil
import pytest

from tests.support.waiting import until
from tests.transports.zeromq.attacked import IMPATIENT, Site, Target

CHANGES = 60
SEED = 7
GROWTH_BYTES_MAX = 30_000_000


async def recorded(target) -> list[bytes]:
    """Return all that a client sends to a node up to its second message, in pieces."""
    while len(said := await said_on_connections(target)) != 1:
        pass  # on a slow machine a handshake may time out, and the client connects again
    return said[0]


async def said_on_connections(target) -> list[list[bytes]]:
    said = []

    async def pass_on(reader, writer, kept=None) -> None:
        with contextlib.suppress(ConnectionError):
            while data := await reader.read(65536):
                if kept is not None:
                    kept.append(data)
                writer.write(data)
                await writer.drain()
        writer.close()

    async def carry(reader, writer) -> None:
        there, back = await target.connect()
        said.append([])
        async with asyncio.TaskGroup() as both:
            both.create_task(pass_on(reader, back, said[-1]))
            both.create_task(pass_on(there, writer))

    async with await asyncio.start_server(carry, "127.0.0.1", 0) as proxy:
        port = proxy.sockets[0].getsockname()[1]
        channel = target.client.transport.dial(f"tcp://127.0.0.1:{port}", peer="server")
        before = len(target.client.got)
        for number in (1, 2):
            channel.send([b"secret order", b"%d" % number, bytes(300)])
            await target.client.wait_frames(before + number)
        channel.close()
        await until(lambda: len(asyncio.all_tasks()) == 1)  # the proxy's tasks tell nobody
    return said


def damaged(said: list[bytes], rng: random.Random) -> list[bytes]:
    """Return the recording with a few changes in one piece, or in another order."""
    said = list(said)
    if rng.random() < 0.2:
        rng.shuffle(said)
    index = rng.randrange(len(said))
    said[index] = damaged_piece(said[index], rng)
    return said


def damaged_piece(data: bytes, rng: random.Random) -> bytes:
    changed = bytearray(data)
    for _ in range(rng.randrange(1, 4)):
        place = rng.randrange(len(changed))
        match rng.randrange(5):
            case 0:
                changed[place] ^= 1 << rng.randrange(8)
            case 1:
                changed[place] = rng.choice([0, 1, 0x7F, 0x80, 0xFF])
            case 2:
                del changed[place:]
            case 3:
                changed[place:place] = rng.randbytes(rng.randrange(1, 40))
            case _:
                other = rng.randrange(len(changed))
                changed[place:place] = changed[other : other + 60]
        if not changed:
            break
    return bytes(changed)


@pytest.fixture(params=[False, True], ids=["open", "keys"])
async def target(tmp_path, request):
    node = Target(Site(tmp_path, keys=request.param, server=IMPATIENT))
    yield node
    node.close()


async def test_a_conversation_with_keys_cannot_be_played_again(target):
    said = await recorded(target)

    def orders() -> int:
        return sum(frames[0] == b"secret order" for frames in target.frames)

    heard = orders()
    assert (b"secret order" in b"".join(said)) is not target.site.keys
    for _ in range(3):
        await target.throw(*said)
        await target.serves()
    if target.site.keys:
        assert orders() == heard
    else:  # recognising it is the link layer's task
        while orders() < heard + 6:  # on a slow machine the server may time out a replay
            await target.throw(*said)


async def test_damaged_conversations_hurt_nobody_and_cost_nothing(target):
    said, rng = await recorded(target), random.Random(SEED)
    process = psutil.Process()
    before = process.memory_info().rss
    for number in range(CHANGES):
        await target.throw(*damaged(said, rng))
        if number % 10 == 0:
            await target.serves()
    await target.serves()
    assert process.memory_info().rss - before < GROWTH_BYTES_MAX
    if target.site.keys:
        assert {channel.user for channel, _ in target.got} == {"client"}
