"""An asker in another process gets a reply as it was when the actor gave it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass
from functools import cached_property
from typing import Any

import numpy as np
import pytest
from pydantic import BaseModel

from holon_actors import Actor, ActorRef, ActorSystem, Remote, remotable
from holon_actors.util.values.item_copies import is_read_only, snapshot

pytestmark = pytest.mark.system

ROUNDS = 10


@remotable
class Tally(Actor):
    """Counts in place, in an array that is large enough to be sent apart, and in a list."""

    def __init__(self) -> None:
        self.array = np.zeros(100_000)
        self.list = [0]

    def receive(self, order: str, sender: Any) -> Any:
        state = {"array": self.array, "list": self.list}
        if order == "add":
            self.array += 1
            self.list[0] += 1
        elif order == "reply":
            self.reply(state)
        return state


async def read_between_changes(tally: ActorRef[Any], order: str) -> list[list[int]]:
    asks = []
    for _ in range(ROUNDS):
        asks += [tally.ask(order), tally.ask("add")]
    replies = (await asyncio.gather(*asks))[::2]
    return [sorted({*map(int, np.unique(reply["array"])), *reply["list"]}) for reply in replies]


class Reader(Actor):
    async def receive(self, tally: ActorRef[Any], sender: Any) -> Any:
        return await read_between_changes(tally, "return")


EXPECTED = [[number] for number in range(ROUNDS)]


@pytest.fixture
async def nodes() -> AsyncIterator[tuple[ActorSystem, ActorSystem]]:
    options: dict[str, Any] = {"bind": "tcp://127.0.0.1:0", "heartbeat": 30, "ask_timeout": 60}
    async with ActorSystem("client", **options) as client, ActorSystem("host", **options) as host:
        yield client, host


@pytest.mark.parametrize("order", ["return", "reply"])
@pytest.mark.parametrize("dispatcher", ["loop", "thread"])
@pytest.mark.parametrize("is_child", [False, True], ids=["peer", "remote child"])
async def test_another_node_sees_no_later_change(
    nodes: tuple[ActorSystem, ActorSystem], is_child: bool, dispatcher: Any, order: str
) -> None:
    client, host = nodes
    if is_child:
        tally = client.spawn(Tally, dispatcher=Remote(str(host.endpoint), dispatcher=dispatcher))
    else:
        tally = client.ref(host.spawn(Tally, dispatcher=dispatcher).address)
    assert await read_between_changes(tally, order) == EXPECTED


async def test_a_process_actor_sees_no_later_change() -> None:
    async with ActorSystem(ask_timeout=60) as system:
        reader = system.spawn(Reader, dispatcher="process")
        assert await reader.ask(system.spawn(Tally)) == EXPECTED
        assert await reader.ask(system.spawn(Tally, dispatcher="thread")) == EXPECTED


async def test_a_local_asker_gets_the_object_itself() -> None:
    async with ActorSystem(ask_timeout=60) as system:
        tally = system.spawn(Tally, dispatcher="thread")
        assert (await tally.ask("return"))["array"] is (await tally.ask("reply"))["array"]


@pytest.mark.parametrize("dtype", ["float64", "datetime64[s]"])
def test_only_an_array_whose_owner_is_read_only_needs_no_copy(dtype: str) -> None:
    owner = np.zeros(10, dtype)
    view = owner[2:]
    view.flags.writeable = False
    assert not is_read_only(memoryview(view.view("u1")))
    assert snapshot(view, is_reply=True) is not view

    owner.flags.writeable = False
    assert is_read_only(memoryview(view.view("u1")))
    assert snapshot(view, is_reply=True) is view


MATRIX = np.asfortranarray(np.arange(12).reshape(3, 4))


@pytest.mark.parametrize("array", [MATRIX, MATRIX.T, MATRIX[:2], np.broadcast_to([1, 2], (3, 2))])
def test_the_copy_of_a_reply_is_in_fortran_order_only_if_the_original_is(array: Any) -> None:
    assert snapshot(array, is_reply=True).flags.fnc == array.flags.fnc


@dataclass
class Match:
    scores: list[int]


class MatchModel(BaseModel):
    scores: list[int]
    _source: Any = None


@pytest.mark.parametrize("cls", [Match, MatchModel])
@pytest.mark.parametrize("source", [np.zeros(10), Match([]), [1]], ids=["array", "struct", "list"])
def test_a_reply_shares_the_attributes_that_are_not_sent(cls: Any, source: Any) -> None:
    reply = cls(scores=[1])
    reply._source = source
    copied = snapshot(reply, is_reply=True)
    reply.scores.append(2)
    assert copied.scores == [1]
    assert copied._source is source


@pytest.mark.parametrize("descriptor", [property, cached_property])
def test_a_reply_copies_the_attributes_that_a_computed_field_may_read(descriptor: Any) -> None:
    class LazyMatch(Match):
        def __init__(self, source: list[int]) -> None:
            self._source = source

        scores = descriptor(lambda self: list(self._source))

    source = [1]
    copied = snapshot(LazyMatch(source), is_reply=True)
    source.append(2)
    assert copied.scores == [1]
