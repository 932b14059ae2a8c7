"""A consumer is stopped, drained or started anew at a bad moment."""

from __future__ import annotations

import asyncio

import pytest

from holon_actors import flow
from holon_actors.actors import Actor, ActorSystem, Backoff, OneForAll, OneForOne, Supervisor
from holon_actors.integrations.consuming import consumer as consumers
from holon_actors.integrations.consuming import liveness
from holon_actors.integrations.consuming.source import BrokerRefused, Message
from holon_actors.runtime import Engine
from tests.integrations.scripted_broker import Broker, ScriptedConsumer, ScriptedSource
from tests.integrations.test_session import double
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


@pytest.mark.parametrize("iterations", range(1, 12))
async def test_a_stop_ends_a_start_that_is_under_way(
    iterations: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls = Calls(monkeypatch, "open")
    consumer = ScriptedConsumer(Broker(), double)
    starting = asyncio.ensure_future(consumer.start())
    for _ in range(iterations):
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
    assert calls.begun[-1] == "close"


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
    assert calls.begun == (["open", "close"] if is_stuck else ["open", "flush", "close"])


@pytest.mark.parametrize("error", [RuntimeError("no writes"), BrokerRefused("no writes")])
def test_a_result_is_kept_for_as_long_as_the_broker_refuses_it(
    error: Exception, monkeypatch: pytest.MonkeyPatch
) -> None:
    ran = list[int]()

    async def refuse(*_: object) -> None:
        raise error

    async def read(source: ScriptedSource, _: object) -> list[Message]:
        await asyncio.sleep(1.0)
        found, source._broker.new = source._broker.new, []
        return found

    @flow(idempotent=False)
    async def pay(x: int) -> int:
        ran.append(x)
        return x

    async def main() -> None:
        broker = Broker(b"1")
        async with ScriptedConsumer(broker, pay) as consumer:
            with monkeypatch.context() as meanwhile:
                meanwhile.setattr(ScriptedSource, "settle", refuse)
                await asyncio.sleep(100.0)
                assert "no writes" in str(consumer._why_unable())
            await asyncio.sleep(2.0)
            assert consumer._why_unable() is None
        assert ([each.result for each in broker.settled], ran, broker.sessions) == ([b"1"], [1], 1)

    monkeypatch.setattr(ScriptedSource, "read", read)
    run_virtual(main())


def test_a_stop_lets_a_flow_use_all_of_its_time_limit() -> None:
    began = asyncio.Event()

    @flow
    async def slow(x: int) -> int:
        began.set()
        await asyncio.sleep(599.0)
        return x

    async def main() -> None:
        broker = Broker(b"1")
        async with ScriptedConsumer(broker, slow, timeout=600.0):
            await began.wait()
        assert [each.result for each in broker.settled] == [b"1"]

    run_virtual(main())


async def test_lost_messages_are_logged_and_counted_across_sessions(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    restart_after(0.001, monkeypatch)
    broker = Broker()
    async with ScriptedConsumer(broker, double) as consumer:
        assert consumer._session is not None
        consumer._session.note_lost(7, "seven were trimmed")
        broker.new = [None]  # type: ignore[list-item]  # an error of the source's
        await until(lambda: broker.sessions == 2)
        assert 'holon_consumer_lost_total{source="source"} 7' in consumer.metrics()
    assert "source: messages were lost: seven were trimmed" in caplog.text


@pytest.mark.parametrize("cls", [consumers.SessionActor, Supervisor])
async def test_a_consumer_goes_on_after_a_failure_of_one_of_its_actors(
    cls: type[Actor], monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(actor: Actor, message: object) -> None:
        raise RuntimeError("a bug")

    restart_after(0.001, monkeypatch)
    monkeypatch.setattr(cls, "unhandled", fail)
    broker = Broker()
    async with ActorSystem("shop", supervision=OneForAll(max_restarts=0)) as system:
        bystander = system.spawn(Actor)
        async with ScriptedConsumer(broker, double, engine=Engine(system=system)) as consumer:
            keeper = consumer._supervisor
            (keeper if cls is Supervisor else next(iter(keeper.child_cells))).tell("fail")
            await until(lambda: broker.sessions == 2)
            broker.new = [Message("s", "1", b"1", None)]
            await until(lambda: broker.settled)
            assert bystander.is_alive
