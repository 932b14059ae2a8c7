"""Errors from a worker process fit the same `except` and `except*` as those from the event loop."""

from __future__ import annotations

import asyncio
import threading
from typing import Any

import pytest

from holon_actors.flows import flow
from holon_actors.runtime import Engine, RemoteFlowError

pytestmark = pytest.mark.system


class Declined(Exception):
    def __init__(self, code: int, why: str) -> None:
        super().__init__(f"{why} ({code})")
        self.code = code


class GaveUp(Exception):
    def __init__(self, last: Exception) -> None:
        super().__init__("gave up")
        self.last = last


async def pay(code: int) -> None:
    raise Declined(code, "no money")


@flow
async def in_a_group(_: Any) -> None:
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(pay(402))


@flow
async def as_attribute_and_cause(_: Any) -> None:
    try:
        await pay(402)
    except Declined as error:
        raise GaveUp(error) from error


@flow
def with_a_cause_that_stays(_: Any) -> None:
    cause = ValueError("locked")
    cause.lock = threading.Lock()  # type: ignore[attr-defined]
    raise Declined(1, "locked") from cause


@pytest.mark.parametrize("isolation", ["loop", "process"])
async def test_errors_inside_of_errors_keep_their_types(isolation: Any) -> None:
    async with Engine() as engine:
        codes = []
        try:
            await engine.execute(in_a_group, isolation=isolation)
        except* Declined as group:
            codes = [error.code for error in group.exceptions if isinstance(error, Declined)]
        assert codes == [402]
        with pytest.raises(GaveUp) as caught:
            await engine.execute(as_attribute_and_cause, isolation=isolation)
    last = caught.value.last
    assert isinstance(last, Declined)
    assert caught.value.__cause__ is last
    if isolation == "process":
        assert "in worker process" in last.__notes__[0]
        assert "in pay" in last.__notes__[0]


async def test_a_cause_that_cannot_be_sent_is_described() -> None:
    async with Engine() as engine:
        with pytest.raises(Declined) as caught:
            await engine.execute(with_a_cause_that_stays, isolation="process")
    cause = caught.value.__cause__
    assert isinstance(cause, RemoteFlowError)
    assert (cause.type_name, cause.message) == ("ValueError", "locked")
