"""Requests about the children of an actor that has its own process."""

import asyncio
import time
from pathlib import Path

import pytest

from holon_actors import Actor
from holon_actors.actors.admin import Asked, Deliver, Inspect, ListActors, StopActor, _processes
from holon_actors.actors.admin.watch_messages import GetActorChanges
from tests.support.waiting import until

pytestmark = pytest.mark.system


class Branch(Actor):
    def __init__(self, *dispatchers):
        self.dispatchers = dispatchers

    def started(self):
        self.child = None
        if self.dispatchers:
            first, *rest = self.dispatchers
            self.child = self.spawn(Branch, *rest, name="child", dispatcher=first)

    async def receive(self, message, sender):
        if isinstance(message, Path):
            message.with_suffix(".blocked").touch()
            while not message.exists():
                time.sleep(0.01)  # noqa: ASYNC251
        return self.ref.path if self.child is None else await self.child.ask("path", 50)


@pytest.fixture(autouse=True)
def _long_wait(monkeypatch):
    monkeypatch.setattr(_processes, "_WAIT_S", 40.0)


async def paths(admin, *args):
    page = await admin.ask(ListActors(*args), 50)
    return [row.path.replace("/child", "/c") for row in page.rows], page.total


@pytest.mark.parametrize("dispatcher", ["loop", "thread", "process"])
async def test_the_actors_in_a_process_are_listed_found_asked_and_stopped(bank, admin, dispatcher):
    top = bank.spawn(Branch, dispatcher, "loop", name="a", dispatcher="process")
    bank.spawn(Branch, name="b")
    leaf = await top.ask("path", 50)
    everything = ["/user/a", "/user/a/c", "/user/a/c/c", "/user/b"]

    assert await paths(admin, "/user") == (everything, 4)
    assert await paths(admin, "/user", "path", 2, 1) == (["/user/a/c/c"], 4)
    assert await paths(admin, "/user", "path", 0, 9, 1) == ([*everything[:2], "/user/b"], 3)
    assert await paths(admin, "/user/a/child") == (everything[1:3], 2)
    tops = await admin.ask(ListActors("/user", "path", 0, 9, 0), 50)
    assert [row.children for row in tops.rows] == [1, 0]
    assert (await paths(admin, "/user", "processed"))[0][-1] == "/user/b"
    assert await bank.lookup(leaf).ask("path", 50) == leaf
    assert bank.lookup("/user/a/other") is None
    assert await admin.ask(Deliver(leaf, '"path"', True, 40), 50) == Asked(leaf)
    assert (await admin.ask(Inspect(leaf), 50)).row.path == leaf

    await admin.ask(StopActor("/user/a/child", kill=True, timeout_s=40), 50)
    assert bank.lookup(leaf) is None


async def test_a_list_names_the_process_that_does_not_respond(bank, admin, monkeypatch, tmp_path):
    top = bank.spawn(Branch, "loop", name="a", dispatcher="process")
    blocked = asyncio.create_task(top.ask(tmp_path / "go", 50))
    await until((tmp_path / "go.blocked").exists)
    monkeypatch.setattr(_processes, "_WAIT_S", 0.01)

    page = await admin.ask(ListActors("/user"), 50)
    (tmp_path / "go").touch()
    await blocked

    assert page.unlisted == ["/user/a"]


async def test_the_live_table_keeps_the_actors_of_a_busy_process_and_drops_stopped_ones(
    bank, admin, monkeypatch, tmp_path
):
    top = bank.spawn(Branch, "loop", "loop", name="a", dispatcher="process")
    await top.ask("path", 50)
    monkeypatch.setattr(_processes, "_PROMPT_S", 40.0)
    first = await admin.ask(GetActorChanges(), 50)
    (a,) = (number for number, _, name, _ in first.added if name == "a")
    child, leaf = (row for row in first.added if row[2] == "child")
    assert (child[1], leaf[1], leaf[3]) == (a, child[0], "Branch")

    blocked = asyncio.create_task(top.ask(tmp_path / "go", 50))
    await until((tmp_path / "go.blocked").exists)
    monkeypatch.setattr(_processes, "_PROMPT_S", 0.01)
    busy = await admin.ask(GetActorChanges(table=first.table, revision=first.revision), 50)
    (tmp_path / "go").touch()
    await blocked
    assert (busy.removed, busy.total) == ([], first.total)

    await admin.ask(StopActor("/user/a/child", kill=True, timeout_s=40), 50)
    last = await admin.ask(GetActorChanges(table=busy.table, revision=busy.revision), 50)
    assert sorted(last.removed) == [child[0], leaf[0]]
