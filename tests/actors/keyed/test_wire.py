"""What a peer sends about keyed actors is checked, and what all releases must share is fixed."""

import asyncio
import random
from dataclasses import replace

import pytest

from holon_actors import Actor, LinkDown
from holon_actors.actors.keyed.core import wire
from holon_actors.actors.keyed.core.environment import NodeId
from holon_actors.actors.keyed.core.messages import Beat, BeatReply, Introduction, Status
from holon_actors.actors.keyed.core.shards import (
    ALL_SHARDS,
    digest_key,
    find_shard,
    find_shards_won,
)
from holon_actors.actors.remote.errors import RemoteProtocolError
from holon_actors.actors.remote.sending import envelopes
from holon_actors.testing import Simulation
from tests.support.soak import runs

HOST = NodeId("10.0.0.1:7400", 17)
BEAT = Beat(number=3, sent_at=1.5, hosted=("Room",), list_version=2, down_hosts=[HOST])
STATUS = Status(
    name="Room",
    serial=1,
    is_complete=True,
    wants_complete=False,
    version=4,
    is_host=True,
    is_bidding=True,
    is_leaving=False,
    claims=ALL_SHARDS,
    serving=0,
    ack=2,
    started_handoffs=[digest_key("a"), digest_key("b")],
    ended_handoffs=[],
)
MESSAGES = [
    BEAT,
    BeatReply(
        number=3,
        sent_at=1.5,
        is_rejected=False,
        is_established=True,
        list_version=2,
        hosts={HOST: ("Room", "Device")},
        revoked=[HOST],
    ),
    Introduction(hosts={HOST: ("Room",)}, is_established=False),
    STATUS,
    replace(STATUS, is_complete=False, claims=None, serving=None),
]


def test_the_hashing_is_that_of_all_releases():
    assert [find_shard(key) for key in ("lobby", "é", "7")] == [1527, 3390, 2690]
    assert digest_key("lobby").hex() == "dbbcde567e11a0561b54c65a94dc0d10"
    won = find_shards_won("10.0.0.1:7400", "10.0.0.2:7400")
    assert (won.bit_count(), won & 0xFFFFFFFF) == (2037, 0x6A52085F)
    assert won ^ find_shards_won("10.0.0.2:7400", "10.0.0.1:7400") == ALL_SHARDS


@pytest.mark.parametrize("message", MESSAGES, ids=lambda message: type(message).__name__)
def test_a_message_arrives_whole_also_with_the_fields_of_a_later_release(message):
    assert wire.unpack(wire.pack(message)) == message
    assert wire.unpack([*wire.pack(message), "later"]) == message


@pytest.mark.parametrize(
    "message",
    [
        replace(BEAT, sent_at=float("inf")),
        replace(BEAT, number=-1),
        replace(BEAT, hosted=["a/b"]),
        replace(BEAT, hosted=["Room"] * (wire.NAMES_MAX + 1)),
        replace(BEAT, down_hosts=[HOST] * (wire.HOSTS_MAX + 1)),
        replace(BEAT, down_hosts=[NodeId("x" * 2000, 1)]),
        replace(STATUS, claims=None),
        replace(STATUS, started_handoffs=[b"short"]),
    ],
    ids=range(8),
)
def test_a_value_beyond_its_limits_is_rejected(message):
    with pytest.raises(RemoteProtocolError):
        wire.unpack(wire.pack(message))


@pytest.mark.parametrize("seed", range(runs(50, quick=3)))
def test_a_damaged_message_is_read_or_rejected_with_one_error(seed):
    rng = random.Random(seed)
    strange_values = [None, True, -1, 1 << 70, 0.5, "", "x", b"x" * 600, [], [[]], [[1, 2]], {}]
    rejected_count = 0
    for _ in range(200):
        packed = wire.pack(rng.choice(MESSAGES))
        packed[rng.randrange(len(packed))] = rng.choice(strange_values)
        try:
            wire.unpack(packed[: rng.choice([None, None, 3])])
        except RemoteProtocolError:
            rejected_count += 1
    assert rejected_count > 150


class Echo(Actor):
    def __init__(self, key):
        pass

    def receive(self, message, sender):
        return message


@pytest.mark.parametrize(
    ("header", "value"),
    [
        ((envelopes.KEYED_TELL, "Unknown", "key", 0), 1),
        ((envelopes.KEYED_TELL, "Echo", "", 0), 1),
        ((envelopes.KEYED_TELL, "Echo", "x" * 513, 0), 1),
        ((envelopes.KEYED_TELL, "Echo", ["key"], 0), 1),
        ((envelopes.KEYED_SEND, "Echo", 7, 0, 1), 1),
        ((envelopes.KEYED_ASK, "Echo", "key", 0, 1, -1.0), 1),
        ((envelopes.KEYED_CONTROL, "one", 1), wire.pack(BEAT)),
        ((envelopes.KEYED_CONTROL, 1, 1), [99]),
    ],
    ids=range(8),
)
def test_an_invalid_envelope_ends_its_link_and_starts_no_actor(header, value):
    async def main(sim):
        host = sim.node("host")
        host.cluster.host(Echo)
        lost_links = []
        host.events.subscribe(LinkDown, lost_links.append)
        peer = await sim.node("peer").connect("sim://host")
        sim.node("peer")._remote.known(peer.endpoint).outbound.add(header, value)
        await asyncio.sleep(1)
        assert "protocol violation" in lost_links[0].reason
        assert not host.lookup("/user/keyed:Echo").child_cells
        assert await host.cluster.ref(Echo, "key").ask(1) == 1

    Simulation(seed=1).run(main)
