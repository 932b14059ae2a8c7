"""The messages between members, and their order."""

from __future__ import annotations

from typing import Any

import pytest

from holon_actors.distributed.consensus import CoreSettings, RaftGroup, RaftSettings
from holon_actors.distributed.consensus.member import handshake, peer_transport
from holon_actors.distributed.consensus.wire.peer_messages import PROTOCOL, encode
from holon_actors.testing import Simulation, eventually
from tests.distributed.consensus.kit import Registers
from tests.support.soak import runs

TICK_S = 10.0
PATIENT = RaftSettings(tick_s=TICK_S, attempt_s=300.0, core=CoreSettings(trailing_entries=0))


def member(sim: Simulation, name: str, *, join: bool = False) -> RaftGroup:
    node, disk, members = sim.node(name), sim.disk(name), {name: f"sim://{name}"}
    return RaftGroup(
        name, members, Registers(), system=node, disk=disk, settings=PATIENT, join=join
    )


@pytest.mark.slow
def test_a_new_member_does_not_wait_for_heartbeats() -> None:
    """Its first message comes with the change that adds it, and is answered after the handshake."""

    async def scenario(sim: Simulation) -> None:
        async with member(sim, "a") as first, member(sim, "d", join=True) as new:
            await first.propose(["put", "x", 1], timeout=600.0)
            await first.snapshot(timeout=600.0)
            began = sim.time()
            await first.add("d", "sim://d", timeout=600.0)
            assert sim.time() - began < TICK_S / 2
            assert await new.read("x", timeout=600.0) == 1

    for seed in range(runs(10, quick=1)):
        Simulation(seed).run(scenario)


@pytest.mark.slow
def test_members_speak_the_newest_protocol_that_both_know(monkeypatch: pytest.MonkeyPatch) -> None:
    spoken: dict[str, int] = {}  # by member: the protocol of the last message to it

    def spy(group_id: int, message: Any, blobs: Any, protocol: int) -> Any:
        spoken[message.to] = protocol
        return encode(group_id, message, blobs)

    monkeypatch.setattr(peer_transport, "encode", spy)

    async def scenario(sim: Simulation) -> None:
        async with member(sim, "a") as first:
            async with member(sim, "d", join=True):
                await first.add("d", "sim://d", learner=True, timeout=600.0)
                await eventually(lambda: spoken == {"a": PROTOCOL, "d": PROTOCOL}, within=600)
            monkeypatch.setattr(handshake, "PROTOCOL", PROTOCOL + 1)
            async with member(sim, "d", join=True):  # Both now speak a later protocol.
                await eventually(lambda: set(spoken.values()) == {PROTOCOL + 1}, within=600)

    Simulation().run(scenario)
