"""Digests of lists that grow from call to call."""

import random
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import pytest
from holon_transports import CodecError
from pydantic import BaseModel, ConfigDict

from holon_actors import flow
from holon_actors.flows.inputs import CallArguments
from holon_actors.persistence.codec import Histories, contents, input_digest
from tests.durable.kit import durable, simulated


class Turn(BaseModel):
    model_config = ConfigDict(extra="allow")
    text: Any
    parts: Any = None


@dataclass
class Note:
    text: Any
    parts: Any = field(default_factory=list)


@dataclass
class Remark:
    text: Any
    parts: Any = None


@dataclass(slots=True)
class Slotted:
    text: Any


class Pair(NamedTuple):
    text: Any
    parts: Any


@flow
def respond(history, other=None): ...


SCALARS = [0, 1, True, False, 1.0, 0.0, -0.0, "a", "b", b"a", None, 2**70]


def new_value(rng, depth=2):
    if depth == 0:
        return rng.choice(SCALARS)
    one, two = new_value(rng, depth - 1), new_value(rng, rng.randrange(depth))
    return rng.choice(
        [
            Turn(text=one, parts=two),
            Note(one, two),
            Slotted(one),
            Pair(one, two),
            {"a": one, "b": two},
            {1: one},
            [one, two],
            (one, [two]),
            {rng.choice(SCALARS)},
            bytearray(b"a"),
            "text",
        ]
    )


def change(rng, value):
    """Change a value, or one within it."""
    new = new_value(rng, rng.randrange(2))
    if isinstance(value, Turn | Note | Remark | Slotted):
        if rng.random() < 0.5:
            change(rng, value.text)
        elif type(value) is Note and rng.random() < 0.3:
            value.__class__ = Remark
        else:
            setattr(value, rng.choice(["text", "more"]) if type(value) is Turn else "text", new)
    elif isinstance(value, list | tuple) and value:
        at = rng.randrange(len(value))
        if isinstance(value, tuple) or rng.random() < 0.7:
            change(rng, value[at])
        else:
            value[at : at + rng.randrange(2)] = [new] * rng.randrange(2)
    elif isinstance(value, dict):
        key = rng.choice(list(value))
        if rng.random() < 0.5:
            value[rng.choice(["a", "c", True])] = value.pop(key)
        else:
            value[key] = new
    elif isinstance(value, set):
        value.pop()
        value.add(rng.choice(SCALARS))
    elif isinstance(value, bytearray):
        value[0] = rng.randrange(256)


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_whatever_the_code_changes_the_digest_is_that_without_histories(seed):
    rng, histories = random.Random(seed), Histories()
    history = [new_value(rng) for _ in range(15)]
    for _ in range(60):
        history.append(new_value(rng))
        for _ in range(rng.randrange(3)):
            change(rng, history)
        for arguments in (
            (history,),
            ({"messages": tuple(history)}, Note(history)),
            ({1: [new_value(rng), *history[1:], new_value(rng)]},),
            (history, history[:-2]),
        ):
            call = CallArguments(arguments, {})
            assert input_digest(respond, call, histories) == input_digest(respond, call)


def grown(make, histories, size=40):
    history = []
    for number in range(size):
        history.append(make(number))
        input_digest(respond, history, histories)
    return history


@pytest.mark.parametrize(("old", "new"), [(1, True), (1, 1.0), (0.0, -0.0), ([1], [True])])
def test_a_value_that_is_replaced_by_an_equal_one_changes_the_digest(old, new):
    histories = Histories()
    history = grown(lambda _: Note({"flag": old}), histories)
    before = input_digest(respond, history, histories)
    history[20].text["flag"] = new
    assert before != input_digest(respond, history, histories) == input_digest(respond, history)


def test_an_item_that_moves_to_the_next_list_changes_the_digest():
    histories = Histories()
    history = grown(lambda number: [number], histories)
    history[21].insert(0, history[20].pop())
    assert input_digest(respond, history, histories) == input_digest(respond, history)


def test_a_history_that_equals_its_default_still_counts_as_left_out():
    @flow
    def step(history=tuple([number] for number in range(40))): ...

    histories, history = Histories(), []
    for number in range(41):
        history.append([number])
        assert input_digest(step, history, histories) == input_digest(step, history)


def test_an_item_without_content_is_rejected_and_leaves_nothing_wrong_behind():
    histories = Histories()
    history = grown(Note, histories)
    history[20].text = history
    with pytest.raises(CodecError, match="contains itself"):
        input_digest(respond, history, histories)
    history[20].text = "repaired"
    assert input_digest(respond, history, histories) == input_digest(respond, history)


@pytest.fixture
def reduced(monkeypatch):
    """Return the values that are reduced from now on."""
    found, content = [], contents._content

    def noting(reader, value, depth_left):
        found.append(value)
        return content(reader, value, depth_left)

    monkeypatch.setattr(contents, "_content", noting)
    return found


@pytest.mark.parametrize("make", [lambda n: Turn(text=[n]), Note, Slotted, lambda n: {"a": [n]}])
@pytest.mark.parametrize("has_new_ends", [False, True])
def test_a_call_reduces_only_the_new_items(make, has_new_ends, reduced):
    histories, history = Histories(), []
    for number in range(200):
        history.append(make(number))
        reduced.clear()
        messages = [make(-1), *history, make(-2)] if has_new_ends else history
        input_digest(respond, {"messages": messages}, histories)
    assert len(reduced) < 20


@simulated
async def test_a_job_reduces_each_item_of_its_history_only_a_few_times(world, reduced):
    step = world.step("respond", len)

    @durable
    async def job():
        history = []
        for _ in range(100):
            history.append(Slotted(await step(history)))
        return history[-1].text

    await world.start(job)
    assert await world.client.execute(job) == 99
    assert sum(type(value) is Slotted for value in reduced) < 500
