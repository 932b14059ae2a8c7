"""A member that has lost acknowledged entries is detected, and stops."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from holon_actors.actors import ActorSystem
from holon_actors.distributed.consensus import LogLost, MemberFailed, MemberStopped, RaftGroup
from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.effects import RejectedMessage
from holon_actors.distributed.consensus.core.messages import AppendReply, Heartbeat
from holon_actors.distributed.consensus.core.reasons import FROM_THE_FUTURE, SECOND_LEADER
from holon_actors.distributed.consensus.member.lost_log import LostLog
from holon_actors.storage import Disk
from holon_actors.testing import Simulation, eventually
from tests.distributed.consensus.kit import SMALL, Registers
from tests.support.soak import runs

MEMBERS = {name: f"sim://{name}" for name in "abc"}


def member(name: str, system: ActorSystem, disk: Disk, **options: Any) -> RaftGroup:
    return RaftGroup(
        name, MEMBERS, Registers(), system=system, disk=disk, settings=SMALL, **options
    )


async def group_with_c_following(sim: Simulation) -> dict[str, RaftGroup]:
    """Start a group. Returns when the leader knows that all logs are the same, and c
    does not lead.
    """
    group = {name: member(name, sim.node(name), sim.disk(name)) for name in "abc"}
    await asyncio.gather(*(each.start() for each in group.values()))
    await group["a"].propose(["put", "x", 1], timeout=30.0)
    if group["c"].status().leads:
        await group["a"].transfer_leadership("a")
    await eventually(lambda: level(group), within=30)
    return group


def level(group: dict[str, RaftGroup]) -> bool:
    known = next((each.status() for each in group.values() if each.status().leads), None)
    return known is not None and {each.match for each in known.members} == {known.last_index}


async def copy(disk: Disk, to: Disk) -> None:
    for name in disk.names():
        there, here = disk.open(name), to.open(name, create=True)
        here.write(0, there.read(0, there.size))
        await here.sync()
    await to.sync_names()


@pytest.mark.parametrize("folder", ["empty", "old copy", "empty, to join"])
def test_a_member_whose_folder_was_emptied_or_put_back_stops_and_says_what_to_do(
    folder: str,
) -> None:
    async def scenario(sim: Simulation) -> None:
        group = await group_with_c_following(sim)
        await group["c"].close()
        if folder == "old copy":
            await copy(sim.disk("c").reopen(), sim.disk("other"))
            group["c"] = member("c", sim.node("c"), sim.disk("c").reopen())
            await group["c"].start()
            await group["a"].propose(["put", "x", 2], timeout=30.0)
            await eventually(lambda: level(group), within=30)
            await group["c"].close()

        back = member("c", sim.node("c"), sim.disk("other"), join=folder == "empty, to join")
        await back.start()
        causes = [event.cause async for event in back.watch() if type(event) is MemberFailed]
        assert "with a new name" in causes[0]
        with pytest.raises(MemberStopped, match="LogLost"):
            await back.read("x", timeout=30.0)
        await group["a"].propose(["put", "x", 3], timeout=30.0)
        assert await group["b"].read("x", timeout=30.0) == 3

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)


def looks(*told: tuple[float, str, int], members: tuple[str, ...] = ("a", "b", "c")) -> bool:
    """True if c stops. `told` has the time, sender and term of heartbeats with a commit index
    beyond c's log. The election time-out is one second.
    """
    clock = iter([at for at, _, _ in told])
    member_state: Any = SimpleNamespace(
        group="raft",
        node="c",
        settings=SMALL,
        configuration=Configuration(voters=members),
        core=SimpleNamespace(status=lambda: SimpleNamespace(last_index=0)),
        log=SimpleNamespace(establish=lambda *_: None, sync_then=lambda _: None),
    )
    lost_log = LostLog(member_state, lambda: next(clock))
    try:
        for _, leader, term in told:
            lost_log.look(RejectedMessage(Heartbeat(leader, "c", term, 9, 1), FROM_THE_FUTURE))
    except LogLost:
        return True
    return False


def test_it_takes_one_leader_that_says_so_for_as_long_as_it_takes_to_miss_it() -> None:
    assert SMALL.election_s == 1.0
    assert looks((0.0, "a", 1), (0.6, "a", 1), (1.2, "a", 1))
    assert not looks((0.0, "a", 1), (0.6, "a", 1))
    assert not looks((0.0, "a", 1), (0.6, "b", 1), (1.2, "a", 1))
    assert not looks((0.0, "a", 1), (0.6, "a", 2), (1.2, "a", 2))
    assert not looks((0.0, "a", 1), (1.2, "a", 1), (2.4, "a", 1))


def test_a_stranger_stops_no_member_but_one_that_knows_of_nobody() -> None:
    told = [(0.0, "x", 1), (0.6, "x", 1), (1.2, "x", 1)]
    assert not looks(*told)
    assert looks(*told, members=())


def test_a_message_that_is_refused_for_another_reason_stops_nobody() -> None:
    lost_log = LostLog(SimpleNamespace(), lambda: 0.0)  # type: ignore[arg-type]
    lost_log.look(RejectedMessage(Heartbeat("a", "c", 1, 9, 1), SECOND_LEADER))
    lost_log.look(RejectedMessage(AppendReply("a", "c", 1, 9), FROM_THE_FUTURE))
