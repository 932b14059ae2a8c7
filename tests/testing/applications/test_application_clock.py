"""The schedules and the unsaved reminders of an application follow the clock of a test."""

from dataclasses import dataclass, field
from datetime import UTC, datetime

import pytest

from holon_actors import DurableEngine, Schedule, StoredActor, flow, flows, handler
from holon_actors.testing import TestEngine

START = datetime(2030, 1, 1, 12, tzinfo=UTC)


@flow
async def expire() -> str:
    return "expired"


expire_in_time = expire.with_meta(key_concurrency=1)


@flow
async def fake_expire() -> str:
    return "faked"


async def tidy() -> str:
    return "tidied"


async def list_results(engine):
    return [await engine.job(info.id) for info in await engine.jobs()]


@pytest.mark.parametrize(
    ("scheduled", "application_flows", "test_flows", "result"),
    [
        pytest.param(expire, [], [expire], "expired", id="a flow"),
        pytest.param(tidy, [], [tidy], "tidied", id="a function"),
        pytest.param("expire", [expire], [expire], "expired", id="a name"),
        pytest.param(expire, {"nightly": expire}, [expire], "expired", id="another name"),
        pytest.param(expire_in_time, [], [expire], "expired", id="a variant"),
        pytest.param(expire, [], {"expire": fake_expire}, "faked", id="a fake"),
    ],
)
async def test_a_test_fires_the_applications_schedule_of_a_flow_that_it_lists(
    scheduled, application_flows, test_flows, result
):
    schedule = Schedule(scheduled, "0 3 * * *")
    application = DurableEngine(":memory:", application_flows, schedule)
    async with TestEngine(test_flows, start=START) as engine, application:
        await engine.advance("2d")
        assert await list_results(engine) == [result, result]


async def test_the_schedule_of_a_flow_that_the_test_leaves_out_makes_no_job():
    application = DurableEngine(":memory:", schedules=Schedule(expire, "0 3 * * *"))
    async with TestEngine([tidy], start=START) as engine, application:
        await engine.advance("2d")
        assert await engine.count() == 0


async def test_a_schedule_of_the_test_replaces_that_of_the_application():
    application = DurableEngine(":memory:", schedules=Schedule(expire, every="1h"))
    schedule = Schedule(expire, "0 3 * * *")
    async with TestEngine(schedules=schedule, start=START) as engine, application:
        await engine.advance("2d")
        assert await engine.count() == 2


@dataclass
class Rings:
    after_s: list[int] = field(default_factory=list)


class Bell(StoredActor[Rings], save_every="1m"):
    @handler
    def set(self, after_s: int) -> None:
        self.remind("ring", Bell.ring(), after=after_s)

    @handler
    def ring(self) -> None:
        self.state.after_s.append(round((flows.now() - START).total_seconds()))

    @handler
    def read(self) -> list[int]:
        return self.state.after_s


@pytest.mark.parametrize("after_s", [0, 10, 60, 90])
def test_the_reminder_of_a_class_with_save_every_runs_at_its_time(after_s):
    with TestEngine(entities=[Bell], start=START) as engine:
        bell = engine.ref(Bell, "door")
        assert bell.ask(Bell.read()) == []
        bell.ask(Bell.set(after_s))
        engine.advance(after_s)
        assert bell.ask(Bell.read()) == [after_s]
        engine.advance("1h")
        assert bell.ask(Bell.read()) == [after_s]
