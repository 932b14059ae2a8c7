"""The snapshot at home shows what a remote child is doing on its host."""

from __future__ import annotations

import asyncio
from dataclasses import asdict

import pytest

from holon_actors import (
    Remote,
)
from holon_actors.actors.admin._actor_list import row_of
from holon_actors.cli.attach.views import table_cells, tree_text
from tests.actors.placement.kit import (
    Do,
    Scene,
    Work,
    Worker,
    simulated,
)


@simulated
async def test_messages_in_flight_are_current_or_unread_and_not_processed(scene: Scene) -> None:
    home = await scene.start("a")
    ref = home.spawn(Worker, dispatcher=Remote())
    for number in range(5):
        ref.tell(Work(number, 0.0 if number else 6.0))
    await asyncio.sleep(5)
    stuck = scene.snapshot(ref)
    assert (stuck.current_message, stuck.mailbox_depth, stuck.processed) == ("Work", 4, 0)
    assert (stuck.current_age, stuck.oldest_age) == pytest.approx((4.5, 4.5), abs=0.7)
    await asyncio.sleep(2)
    idle = scene.snapshot(ref)
    assert (idle.current_message, idle.mailbox_depth, idle.processed) == (None, 0, 5)


@simulated
async def test_the_messages_of_timers_on_the_host_are_shown(scene: Scene) -> None:
    home = await scene.start("a")
    ref = home.spawn(Worker, dispatcher=Remote())
    await ref.ask(Do("schedule", Work(1, 4.0)))
    await ref.ask(Do("schedule", Work(2)))
    await asyncio.sleep(4)
    ref.tell(Do("count"))
    stuck = scene.snapshot(ref)
    assert (stuck.current_message, stuck.mailbox_depth) == ("Work", 2)
    assert stuck.current_age == pytest.approx(3.0, abs=0.1)
    await asyncio.sleep(3)
    idle = scene.snapshot(ref)
    assert (idle.current_message, idle.mailbox_depth) == (None, 0)


@simulated
async def test_the_tools_name_the_host_and_count_moves_apart_from_restarts(scene: Scene) -> None:
    home = await scene.start("a")
    ref = home.spawn(Worker, dispatcher=Remote())
    ref.tell(Do("raise", "no"))
    await ref.ask(Work(1))
    await scene.add("b")
    await scene.hosts["a"].shutdown()
    await ref.ask(Work(2))
    row = row_of(ref, 0.0)
    assert asdict(row).items() >= {"restarts": 2, "moves": 1, "node": "sim://b"}.items()
    [cells] = table_cells([row])
    assert cells.items() >= {"restarts": 1, "moves": 1, "node": "sim://b (b)"}.items()
    assert "on sim://b (b), 1 move, 1 restart" in tree_text([row])
