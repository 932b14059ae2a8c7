"""The actors of a system as changes, as `/system/admin` answers them."""

from __future__ import annotations

import asyncio
from typing import Any

from holon_actors import ActorRef, ActorSystem
from holon_actors.actors.admin import ActorChanges, FindActors, GetActorChanges
from holon_actors.actors.admin._actor_watch import ActorWatch
from tests.actors.kit import Collector, Echo, Scripted, iterations


async def for_ever(me: Any, message: Any, sender: Any) -> None:
    await asyncio.Event().wait()


async def test_the_tree_comes_first_and_then_what_changes(
    bank: ActorSystem, admin: ActorRef[Any]
) -> None:
    echo = bank.spawn(Echo, name="echo")
    first: ActorChanges = await admin.ask(GetActorChanges())
    assert first.whole
    names = {number: (parent, name, kind) for number, parent, name, kind in first.added}
    found = {name: number for number, (_, name, _) in names.items()}
    assert names[found["echo"]] == (found["user"], "echo", "tests.actors.kit.Echo")
    assert names[found["user"]][0] == 0
    assert first.total == len(names)

    await echo.ask("x")
    bank.spawn(Collector, [], name="new")
    then: ActorChanges = await admin.ask(GetActorChanges(first.revision, first.table))
    assert [name for _, _, name, _ in then.added] == ["new"]
    (row,) = [row for row in then.changed if row[0] == found["echo"]]
    assert row[1:5] == ["running", 0, 1, 0]

    echo.kill()
    await iterations(3)
    last = await admin.ask(GetActorChanges(then.revision, first.table))
    assert last.removed == [found["echo"]]


async def test_an_actor_that_is_stuck_has_changed_once(
    bank: ActorSystem, admin: ActorRef[Any]
) -> None:
    stuck = bank.spawn(Scripted, for_ever, name="stuck")
    for message in ("a", "b"):
        stuck.tell(message)
    await iterations(2)
    first = await admin.ask(GetActorChanges())
    number = next(row[0] for row in first.added if row[2] == "stuck")
    (row,) = [row for row in first.changed if row[0] == number]
    assert row[2] == 1
    assert row[5] == "str"
    assert row[6] <= row[7] + 0.1 <= first.now + 0.2
    then = await admin.ask(GetActorChanges(first.revision, first.table))
    assert number not in [row[0] for row in then.changed]


async def test_who_asks_during_a_walk_shares_the_next_one(bank: ActorSystem) -> None:
    for _ in range(2_000):
        bank.spawn(Collector, [])
    watch = ActorWatch(bank)
    early = asyncio.create_task(watch.changes(GetActorChanges()))
    await iterations(1)
    others = [asyncio.create_task(watch.changes(GetActorChanges())) for _ in range(3)]
    assert (await early).revision == 1
    assert {(await other).revision for other in others} == {2}
    watch.close()


async def test_beyond_the_limit_only_actors_with_messages_are_in_the_table(
    bank: ActorSystem,
) -> None:
    for _ in range(10):
        bank.spawn(Collector, [])
    parent = bank.spawn(Scripted, lambda me, m, s: me.spawn(Scripted, for_ever, name="stuck"))
    (await parent.ask(1)).tell("a")
    await iterations(2)
    watch = ActorWatch(bank, rows_max=5)
    changes = await watch.changes(GetActorChanges())
    assert changes.total >= 13
    assert len(changes.added) == 7
    above, stuck = changes.added[-2:]
    assert stuck[1:3] == [above[0], "stuck"]
    watch.close()


async def test_actors_are_found_by_their_class(bank: ActorSystem, admin: ActorRef[Any]) -> None:
    bank.spawn(Echo, name="a")
    bank.spawn(Echo, name="b")
    found = await admin.ask(FindActors(["tests.actors.kit.Echo", "Echo"]))
    assert found == {"tests.actors.kit.Echo": ["/user/a", "/user/b"], "Echo": []}
