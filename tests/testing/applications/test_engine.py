"""`TestEngine`: when jobs run, how time moves, and what a test can see."""

import asyncio
import threading
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from uuid import uuid4

import pytest

from holon_actors import ConfigError, current_call, flow, flows, needs, resource
from holon_actors.durable import (
    ActorNotFound,
    DurableEngine,
    Entity,
    JobCancelled,
    JobNotFound,
    JobPaused,
    JobTimeout,
    Schedule,
)
from holon_actors.testing import Call, JobStuck, TestEngine

START = datetime(2030, 1, 1, tzinfo=UTC)


def after(**duration):
    return START + timedelta(**duration)


def times(calls):
    return [(each.time - START).total_seconds() for each in calls]


@flow
def send_mail(address: str) -> str:
    return f"sent to {address}"


@flow
async def note(text: str = "") -> str:
    return text


@flow(durable=True)
async def sign_up(address: str) -> str:
    await flows.step(send_mail, address)
    try:
        return await flows.wait_for_event("confirmed", str, timeout="3d")
    except flows.FlowTimeout:
        return await flows.step(send_mail, address)


@flow(durable=True)
async def approval() -> str:
    return await flows.wait_for_event("approved", str)


def test_a_submit_only_stores_and_advance_includes_the_timers_at_its_end():
    with TestEngine([sign_up], start=START) as engine:
        job = engine.submit(sign_up, "ada", id="ada")
        assert (engine.submitted, engine.steps) == ([Call("sign_up", "ada", "ada", START)], [])
        engine.run_until_idle()
        engine.advance(timedelta(days=3, milliseconds=-1))
        assert len(engine.steps) == 1
        engine.advance("1ms")
        assert engine.steps == [
            Call("send_mail", "ada", "ada", at) for at in (START, after(days=3))
        ]
        assert (job.result(), flows.now()) == ("sent to ada", after(days=3))
    assert abs(flows.now() - datetime.now(UTC)) < timedelta(hours=1)


async def test_events_and_cancellations_wait_until_the_test_runs_the_engine():
    async with TestEngine([approval], start=START) as engine:
        jobs = [await engine.submit(approval) for _ in range(2)]
        await engine.run_until_idle()
        await engine.send_event(jobs[0].id, "approved", "yes")
        await engine.cancel(jobs[1].id)
        for _ in range(100):
            await asyncio.sleep(0)
        assert await engine.count(status="waiting") == 2
        await engine.run_until_idle()
        assert [job.status for job in await engine.jobs()] == ["cancelled", "done"]
        with pytest.raises(JobCancelled):
            await jobs[1]
        assert flows.now() == START


@pytest.mark.slow
def test_the_clock_drives_backoff_delays_timeouts_rates_and_schedules_to_the_millisecond():
    @flow
    async def flaky() -> None:
        if current_call().attempt < 3:
            raise flows.RetryAfter("1.5s")

    @flow(durable=True)
    async def ticks() -> None:
        for _ in range(600):
            await flows.sleep("1ms")
        await note()

    retried = flow(flows.retry(flaky, 3), name="retried")
    by_key = flow(note, name="by_key", key_rate="1/h")
    limited = flow(note, name="limited", global_rate="1/h")
    with TestEngine([retried, ticks, by_key, limited, note, approval], start=START) as engine:
        for name, expected in ((retried, [0, 1.5, 3]), (ticks, [0.6])):
            before, begun = len(engine.steps), flows.now() - START
            engine.execute(name)
            assert [
                round(t - begun.total_seconds(), 6) for t in times(engine.steps[before:])
            ] == expected
        engine.advance(after(days=1))
        engine.steps.clear()
        for each in (by_key, limited):
            engine.submit_many(each, ["a", "b"], key="k")
        engine.submit(note, "", delay="10min")
        late = engine.submit(approval, timeout="2h")
        with pytest.raises(JobTimeout):
            late.result()
        assert [t - 86_400 for t in times(engine.steps)] == [0, 0, 600, 3_600, 3_600]
        assert flows.now() == after(days=1, hours=2)


@pytest.mark.slow
def test_advance_runs_all_of_many_jobs_with_one_delay():
    with TestEngine([note], start=START) as engine:
        engine.submit_many(note, ["x"] * 600, delay="1h")
        engine.advance("1h")
        assert engine.count(status="done") == 600


def test_declared_and_stored_schedules_fire_at_each_time():
    @flow
    def report(due: datetime) -> None: ...

    mornings = Schedule(report, cron="0 7 * * *")
    with TestEngine([note], [mornings], start=START) as engine:
        engine.put_schedule(Schedule("note", name="own", every="1d", input="x", tags=["t"]))
        engine.advance(after(days=2))
        assert [(each.name, each.time) for each in engine.submitted] == [
            ("report", after(hours=7)),
            ("note", after(days=1)),
            ("report", after(days=1, hours=7)),
            ("note", after(days=2)),
        ]
        assert engine.count(tag="t", status="done") == 2


def test_only_a_long_wait_ends_in_a_replay():
    starts = []

    @flow(durable=True)
    async def job(seconds: int) -> None:
        starts.append(seconds)
        await flows.sleep(seconds)

    with TestEngine([job]) as engine:
        engine.execute(job, 10)
        engine.execute(job, 100)
    assert starts == [10, 100, 100]


async def test_a_timer_that_a_step_outlasts_fires():
    @flow
    async def hangs() -> None:
        await asyncio.Event().wait()

    job = flow(flows.timeout(hangs, "10ms"), name="job")
    async with TestEngine([job], start=START) as engine:
        with pytest.raises(flows.FlowTimeout):
            await engine.execute(job)
        assert flows.now() == after(milliseconds=10)


def test_sync_steps_run_one_at_a_time_in_the_thread_of_the_test_whatever_their_isolation():
    ran = []

    @resource
    def database() -> str:
        return "db"

    @flow(isolation="process", requires="gpu")
    def work(number: int, *, db: str = needs(database)) -> None:
        ran.append((number, db, threading.current_thread(), current_call().job_id))

    job = flow(flows.rate_limit(work, "1/h").map(concurrency=5), name="job")
    with TestEngine([job]) as engine:
        engine.execute(job, [*range(5)], id="j")
    assert ran == [(number, "db", threading.current_thread(), "j") for number in range(5)]


async def test_async_steps_run_on_the_event_loop_of_the_test():
    @flow(isolation="thread")
    async def where() -> int:
        return id(asyncio.get_running_loop())

    async with TestEngine([where]) as engine:
        assert await engine.execute(where) == id(asyncio.get_running_loop())


@pytest.mark.parametrize("is_async", [False, True])
def test_a_step_can_wait_for_another_job(is_async):
    @flow
    async def awaits(*, engine: DurableEngine = needs(DurableEngine)) -> str:
        return await engine.execute(sign_up, "ada")

    @flow
    def blocks() -> str:
        return engine.execute(sign_up, "ada")

    job = awaits if is_async else blocks
    with TestEngine([job, sign_up], max_concurrency=1) as engine:
        assert engine.execute(job) == "sent to ada"


def test_fakes_get_the_arguments_without_resources_and_are_retried():
    @resource
    def provider() -> None:
        raise AssertionError("opened")

    @flow
    async def charge(card: str, amount: int, *, api: None = needs(provider)) -> str: ...

    @flow(durable=True)
    async def pay() -> list[str]:
        return [await flows.retry(charge, 2)("visa", amount=5), await flows.step(uuid4)]

    def fake_charge(card, amount):
        if current_call().attempt == 1:
            raise ConnectionError
        return f"{amount} from {card}"

    async def fake_uuid():
        return "id"

    with TestEngine([pay]) as engine:
        engine.fake(charge, fake_charge)
        engine.fake(uuid4, fake_uuid)
        assert engine.execute(pay) == ["5 from visa", "id"]
        charged = ("charge", {"card": "visa", "amount": 5})
        assert [(s.name, s.input) for s in engine.steps] == [charged, charged, ("uuid4", None)]
        for no_step in (pay, flow(note | send_mail, name="both")):
            with pytest.raises(ConfigError, match="fake the steps"):
                engine.fake(no_step, print)


@dataclass
class Order:
    items: list[str]


def test_inputs_are_kept_as_they_were_when_the_call_was_made():
    @flow
    async def pack(order: Order) -> None:
        order.items.clear()

    parent = flow(flows.child(pack), name="parent")
    with TestEngine([parent]) as engine:
        given = {"items": ["lamp"]}
        job = engine.submit(parent, given)
        given["items"].clear()
        job.result()
        assert [each.input for each in engine.submitted] == [{"items": ["lamp"]}, Order(["lamp"])]
        assert engine.steps[0].input == Order(["lamp"])


def test_a_job_that_cannot_finish_names_what_is_missing_and_the_engine_stays_usable():
    parent = flow(flows.child(approval), name="parent")
    with TestEngine([parent], start=START) as engine:
        job = engine.submit(parent)
        with pytest.raises(JobStuck, match=r"its child .* waits for the event 'approved'"):
            job.result()
        with pytest.raises(JobStuck, match="'unknown' is not registered"):
            engine.execute("unknown")
        with pytest.raises(JobNotFound):
            engine.job("none").result()
        assert flows.now() == START
        engine.send_event(engine.submitted[1].job_id, "approved", "yes")
        assert job.result() == "yes"


@pytest.mark.full
@pytest.mark.slow
def test_a_job_is_stuck_after_a_thousand_skips():
    @flow(durable=True)
    async def polls() -> None:
        while True:
            await flows.sleep("1s")

    with TestEngine([polls], start=START) as engine:
        with pytest.raises(JobStuck, match="1,000 skips"):
            engine.execute(polls)
        assert flows.now() == after(seconds=1_000)


def test_only_a_wait_for_the_result_raises_and_a_paused_child_ends_it():
    @flow(durable=True)
    async def sleeps() -> None:
        await asyncio.to_thread(print)

    parent = flow(flows.child(sleeps), name="parent")
    with TestEngine([parent]) as engine:
        job = engine.submit(parent)
        engine.advance("1h")
        with pytest.raises(JobPaused, match="child-paused"):
            job.result()
        with pytest.raises(JobPaused, match="child-paused"):
            engine.execute(parent)


def test_reading_the_output_of_a_job_skips_time():
    @flow(durable=True)
    async def counts() -> None:
        for number in range(3):
            flows.emit(number)
            await flows.sleep("1d")

    with TestEngine([counts], start=START) as engine:
        seen = [(each.value, flows.now()) for each in engine.submit(counts).stream()]
    assert seen == [(number, after(days=number)) for number in range(3)]


@dataclass
class Seen:
    times: tuple[datetime, ...] = ()


class Alarm(Entity[Seen]):
    def receive(self, message, sender):
        if message == "set":
            self.remind("ring", "ring", after="2h")
        elif message == "ring":
            self.state.times += (flows.now(),)
        return self.state.times


def test_a_send_only_stores_and_an_ask_does_all_work_that_is_due():
    @flow(durable=True)
    async def asks_nobody() -> None:
        await Missing.ref("a").ask(1)

    class Missing(Entity[Seen]):
        def receive(self, message, sender): ...

    with TestEngine([note, asks_nobody], entities=[Alarm], start=START) as engine:
        alarm = engine.ref(Alarm, "a")
        alarm.send("set")
        engine.submit(note, "")
        assert "handles" not in engine.timeline
        assert (alarm.ask("read"), len(engine.steps)) == ((), 1)
        engine.advance("1d")
        assert alarm.ask("read") == (after(hours=2),)
        with pytest.raises(ActorNotFound):
            engine.execute(asks_nobody)


def test_an_exception_that_leaves_the_block_gets_the_timeline():
    def run():
        with TestEngine([sign_up], start=START) as engine:
            engine.fake(send_mail, lambda address: 1 / (len(engine.steps) - 2))
            engine.execute(sign_up, "ada\x1b", id="s-1")

    with pytest.raises(ZeroDivisionError) as raised:
        run()
    assert raised.value.__notes__[-1].splitlines() == [
        "Timeline of the test engine, from 2030-01-01 00:00:00 UTC:",
        "  +0s  s-1  job sign_up is submitted",
        "  +0s  s-1  send_mail('ada\\x1b')",
        "  +0s  s-1  waits for event 'confirmed', at most 3d",
        "  +3d  s-1  event 'confirmed' has not come in time",
        "  +3d  s-1  send_mail('ada\\x1b')",
        "  +3d  s-1  send_mail raises ZeroDivisionError: division by zero",
        "  +3d  s-1  job is failed: ZeroDivisionError: division by zero",
    ]


def test_closing_leaves_no_thread_and_a_second_engine_has_to_wait_for_that():
    threads = set(threading.enumerate())
    with TestEngine([sign_up], entities=[Alarm]) as engine:
        with pytest.raises(ConfigError, match="another TestEngine is open"), TestEngine():
            pass
        engine.submit(sign_up, "ada")
        engine.ref(Alarm, "a").ask("set")
    for thread in set(threading.enumerate()) - threads:
        thread.join(30)
        assert not thread.is_alive()
    with TestEngine() as engine:
        assert engine.jobs() == []


def test_invalid_times_are_rejected():
    with pytest.raises(ConfigError, match="time zone"):
        TestEngine(start=datetime(2030, 1, 1))
    with TestEngine(start=START) as engine:
        for invalid in (-1, "soon", after(days=-1), datetime(2031, 1, 1)):
            with pytest.raises(ConfigError):
                engine.advance(invalid)
        assert flows.now() == START


async def test_an_engine_that_was_not_opened_raises_instead_of_waiting_forever():
    with pytest.raises(ConfigError, match="not open"):
        await TestEngine([approval]).execute(approval)


@pytest.mark.slow
async def test_it_is_not_idle_whenever_a_step_has_just_finished():
    @flow
    async def pause(iterations: int) -> int:
        for _ in range(iterations):
            await asyncio.sleep(0)
        return 0

    twice = flow(pause | pause, name="twice")
    async with TestEngine([twice]) as engine:
        for iterations in range(70):
            job = await engine.submit(twice, iterations)
            await engine.run_until_idle()
            assert (await engine.describe(job.id)).info.status == "done"


@pytest.mark.parametrize("options", [{}, {"retries": 1, "timeout": "1min"}])
def test_a_job_with_only_a_setting_shows_its_name(options):
    @flow(**options)
    def purge(days: int = 30, *, force: bool = False) -> int:
        return days

    with TestEngine([purge]) as engine:
        engine.execute(purge, purge.args(force=True))
        engine.execute(purge, purge.args(days=7))
        assert [each.input for each in engine.steps] == [{"force": True}, 7]
        assert "purge({'force': True})" in engine.timeline
