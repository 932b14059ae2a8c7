"""A consumer is stopped, drained or started anew at a bad moment."""

from __future__ import annotations

import asyncio

import pytest

from holon_actors import flow
from holon_actors.actors import Backoff, OneForOne
from holon_actors.integrations.consuming import consumer as consumers
from holon_actors.integrations.consuming import liveness
from holon_actors.integrations.consuming.message import Message
from holon_actors.integrations.consuming.settling import WRITE_ATTEMPTS
from tests.integrations.test_session import Broker, ScriptedConsumer, ScriptedSource, double
from tests.support.virtual_time import run_virtual
from tests.support.waiting import until


def restart_after(seconds: float, monkeypatch: pytest.MonkeyPatch) -> None:
    backoff = Backoff(initial=seconds, max=seconds)
    monkeypatch.setattr(consumers, "_RESTARTS", OneForOne(max_restarts=1_000, backoff=backoff))


class Calls:
    """What sources were asked to do. Those in `held` wait for `gate`."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *held: str) -> None:
        self.begun: list[str] = []
        self.ended: list[str] = []
        self.gate = asyncio.Event()
        for name in ("open", "flush", "close"):

            async def call(*_: object, name: str = name) -> None:
                self.begun.append(name)
                if name in held:
                    await self.gate.wait()
                self.ended.append(name)

            monkeypatch.setattr(ScriptedSource, name, call)


async def test_a_consumer_without_progress_is_noticed_and_begins_anew(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(liveness, "LOOK_S", 0.01)
    monkeypatch.setattr(liveness, "STUCK_S", 0.05)
    broker = Broker(b"1")
    broker.hangs = True
    async with ScriptedConsumer(broker, double):
        await until(lambda: broker.sessions >= 2)
        monkeypatch.setattr(liveness, "STUCK_S", 3600.0)  # a busy machine is not stuck
        broker.hangs = False
        await until(lambda: broker.settled)
    assert "no progress for 0.05 s" in caplog.text


async def test_a_consumer_that_was_stuck_begins_anew_once_and_goes_on(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    restart_after(0.001, monkeypatch)
    monkeypatch.setattr(liveness, "LOOK_S", 0.001)
    broker, looks = Broker(), list[int]()

    def seconds(*_: object, **__: object) -> float:
        looks.append(broker.sessions)
        return liveness.STUCK_S if broker.sessions == 1 else 0.0

    monkeypatch.setattr(liveness.Stall, "seconds", seconds)
    async with ScriptedConsumer(broker, double):
        await until(lambda: looks.count(2) > 2 or broker.sessions > 2)
        assert broker.sessions == 2
        broker.new = [Message("s", "1", b"1", None)]
        await until(lambda: broker.settled)
    assert "InvalidStateError" not in caplog.text


@pytest.mark.parametrize("turns", range(1, 12))
async def test_a_stop_ends_a_start_that_is_under_way(
    turns: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls = Calls(monkeypatch, "open")
    consumer = ScriptedConsumer(Broker(), double)
    starting = asyncio.ensure_future(consumer.start())
    for _ in range(turns):
        await asyncio.sleep(0)
    await consumer.stop()
    await until(starting.done)
    await starting
    assert not consumer.ready
    assert "open" not in calls.begun or "close" in calls.ended
    await until(lambda: asyncio.all_tasks() == {asyncio.current_task()})


async def test_a_consumer_that_was_drained_as_it_connected_reads_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    calls, broker = Calls(monkeypatch, "open"), Broker(b"1")
    consumer = ScriptedConsumer(broker, double)
    starting = asyncio.ensure_future(consumer.start())
    await until(lambda: calls.begun)
    assert await consumer.drain() == 0
    calls.gate.set()
    await starting
    await consumer.stop()
    assert broker.new


async def test_no_session_begins_after_a_drain(monkeypatch: pytest.MonkeyPatch) -> None:
    restart_after(0.001, monkeypatch)
    calls, broker = Calls(monkeypatch, "close"), Broker()
    started, starts = consumers.SessionActor.started, list[None]()
    monkeypatch.setattr(consumers.SessionActor, "started", lambda it: starts.append(started(it)))
    async with ScriptedConsumer(broker, double) as consumer:
        broker.new = [None]  # type: ignore[list-item]  # an error of the source's
        await until(lambda: "close" in calls.begun)
        await consumer.drain()
        calls.gate.set()
        await until(lambda: len(starts) == 2)
    assert broker.sessions == 1


async def test_a_drain_does_not_use_a_source_that_is_being_closed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    restart_after(0.001, monkeypatch)
    calls, broker = Calls(monkeypatch, "close"), Broker()
    async with ScriptedConsumer(broker, double) as consumer:
        broker.new = [None]  # type: ignore[list-item]  # an error of the source's
        await until(lambda: "close" in calls.begun)
        await consumer.drain()
        calls.gate.set()
    assert "flush" not in calls.begun


async def test_a_stop_in_the_pause_before_a_restart_closes_the_source(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    restart_after(3600.0, monkeypatch)
    calls, broker = Calls(monkeypatch), Broker()
    async with ScriptedConsumer(broker, double):
        broker.new = [None]  # type: ignore[list-item]  # an error of the source's
        await until(lambda: "AttributeError" in caplog.text)
    assert "close" in calls.ended


@pytest.mark.parametrize("is_stuck", [False, True])
async def test_a_session_that_has_failed_is_closed_once_and_before_the_pause(
    is_stuck: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    restart_after(3600.0, monkeypatch)
    monkeypatch.setattr(liveness, "LOOK_S", 0.001)
    calls, broker = Calls(monkeypatch), Broker()
    async with ScriptedConsumer(broker, double):
        if is_stuck:
            monkeypatch.setattr(liveness, "STUCK_S", 0.0)
        else:
            broker.new = [None]  # type: ignore[list-item]  # an error of the source's
        await until(lambda: "close" in calls.ended)
    assert calls.begun == ["open", "close"]


@pytest.mark.parametrize("failures", [1, WRITE_ATTEMPTS], ids=["in the drain", "before it"])
def test_a_drain_does_not_wait_for_a_writer_that_has_died(
    failures: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    restart_after(3600.0, monkeypatch)
    refused = list[None]()

    async def refuse(*_: object) -> None:
        refused.append(None)
        raise PermissionError("no writes")

    @flow
    async def same(x: int) -> int:
        return x

    async def main() -> None:
        clock = asyncio.get_running_loop().time
        async with ScriptedConsumer(Broker(b"1"), same) as consumer:
            await until(lambda: len(refused) >= failures)
            began = clock()
            await consumer.drain(60.0)
            assert clock() - began < 10.0

    monkeypatch.setattr(ScriptedSource, "settle", refuse)
    run_virtual(main())
