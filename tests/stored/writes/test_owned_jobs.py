"""The options of `submit`, `then=`, `cancel_job` and `send_event` of a stored actor."""

import asyncio
from contextlib import ExitStack, asynccontextmanager, closing, contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from typing import Any
from unittest import mock

import pytest

from holon_actors import ConfigError, DurableEngine, Rejected, StoredActor, flow, flows, handler
from holon_actors.durable import JobUpdate, StoreUnavailable
from holon_actors.persistence.connection import connect
from holon_actors.persistence.rows import JobRows, Name, entity_layouts, keys
from holon_actors.persistence.submits.job_calls import KeyCalls, MissedJobs
from holon_actors.storage.addresses import store_at
from holon_actors.stored.queries import dead_letters, entity_queries, pruning
from holon_actors.stored.turns import effects
from holon_actors.stored.writes.key_jobs import KeyJobs
from holon_actors.testing import TestEngine, crash_test, get_effects
from tests.stored.kit import find_outcome, simulated

MIDNIGHT = datetime(2030, 1, 1, tzinfo=UTC)
ADA = Name("Office", "ada")
delivered: list[int] = []


@dataclass
class Receipt:
    cents: int


@flow(key_concurrency=1)
async def deliver(number: int) -> Receipt:
    delivered.append(number)
    return Receipt(number)


@flow(durable=True)
async def approve() -> str:
    return await flows.wait_for_event("go", str)


@flow(durable=True, key_concurrency=1)
async def end_at_once() -> None: ...


FLOWS = {"deliver": deliver, "approve": approve}


@dataclass
class Log:
    lines: list[Any] = field(default_factory=list)


class Office(StoredActor[Log], raises=(ConfigError, StoreUnavailable), retention="1h"):
    start_count = 0

    def started(self):
        Office.start_count += 1

    @handler
    def do(self, steps: list[Any]) -> None:
        """Each step is the name of a method, and its arguments."""
        for name, *arguments in steps:
            getattr(self, name)(*arguments)

    def start(self, flow_name, data, job_id=None, label=None, options=None):
        then = None if label is None else partial(Office.hear, label)
        given = () if data is None else (data,)
        self.submit(FLOWS.get(flow_name, flow_name), *given, id=job_id, then=then, **options or {})

    def pass_on(self, key, *steps):
        self.send(Office.ref(key), make_do(*steps))

    def refuse(self):
        raise Rejected("no")

    @handler
    def hear(self, label: Any, update: JobUpdate[Receipt]) -> None:
        self.state.lines.append([label, update.status, update.result])

    @handler(concurrent=2)
    async def hear_beside(self, update: JobUpdate) -> None: ...

    @handler
    def read(self) -> list[Any]:
        return self.state.lines


def make_do(*steps):
    return Office.do([*steps])


def start_approval(job_id, label="approval", **options):
    return ("start", "approve", None, job_id, label, options)


def start_delivery(number, job_id=None, label=None, **options):
    return ("start", "deliver", number, job_id, label, options)


@pytest.fixture(autouse=True)
def forget_deliveries():
    delivered.clear()


@pytest.fixture
def engine():
    with TestEngine([deliver, approve], entities=[Office], start=MIDNIGHT) as made:
        yield made


def do(engine, *steps, key="ada"):
    engine.ref(Office, key).ask(make_do(*steps))
    engine.run_until_idle()


def read(engine, key="ada"):
    return engine.ref(Office, key).ask(Office.read())


# --- options ---


def test_each_option_acts_as_that_of_an_engine(engine):
    options = {"delay": "1h", "timeout": "1h", "priority": "high", "tags": "eu", "key": "k"}
    do(engine, start_approval("job", **options))
    info = engine.describe("job").info
    assert (info.status, info.priority, info.key) == ("queued", 1, "k")
    assert engine.count(tag="eu") == engine.count(tag=ADA.job_tag) == 1
    engine.advance("119m")
    assert read(engine) == []
    engine.advance("2m")
    assert read(engine) == [["approval", "failed", None]]


@pytest.mark.parametrize("delay", [0, "1h", MIDNIGHT.replace(hour=1)])
def test_the_jobs_of_one_key_keep_the_order_of_their_submits(engine, delay):
    for first in (0, 10):
        do(engine, *(start_delivery(first + n, key="k", delay=delay) for n in range(10)))
    engine.advance("2h")
    assert delivered == [*range(20)]


@pytest.mark.parametrize("delay", [0, "1h", MIDNIGHT.replace(hour=1)])
def test_jobs_that_end_at_the_same_time_report_in_the_order_of_their_submits(delay):
    options = {"key": "k", "delay": delay}
    with TestEngine([end_at_once], entities=[Office], start=MIDNIGHT) as engine:
        do(engine, *(("start", "end_at_once", None, None, n, options) for n in range(20)))
        engine.advance("2h")
        assert [label for label, _, _ in read(engine)] == [*range(20)]


@pytest.mark.parametrize(
    "option", [{"key": 5}, {"delay": "soon"}, {"priority": "top"}, {"tags": [1]}, {"timeout": -1}]
)
def test_an_invalid_option_fails_the_submit(option):
    with pytest.raises(ConfigError, match=next(iter(option))):
        Office("ada").submit(deliver, 1, **option)


# --- then ---


def test_then_gets_its_own_arguments_and_the_result_with_its_class(engine):
    earlier = JobUpdate("other", "done")
    do(engine, start_delivery(5, label=earlier))
    assert read(engine) == [[earlier, "done", Receipt(5)]]


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"then": print}, "a handler of this class"),
        ({"then": Office.read()}, "a handler of this class"),
        ({"then": [Office.hear]}, "a handler of this class"),
        ({"then": Office.hear}, "must take a JobUpdate"),
        ({"then": Office.read}, "must take a JobUpdate"),
        ({"then": Office.hear_beside}, "ordinary handler"),
        ({"then": partial(Office.hear, 1), "notify": True}, "not both"),
    ],
)
def test_a_then_that_could_not_work_fails_the_submit(options, problem):
    with pytest.raises(ConfigError, match=problem):
        Office("ada").submit(deliver, 1, **options)


def test_a_double_click_reports_once_and_a_finished_job_reports_again(engine):
    do(engine, start_approval("job"), start_approval("job"), ("send_event", "job", "go", "yes"))
    assert read(engine) == [["approval", "done", "yes"]]
    do(engine, start_approval("job", "again"))
    assert read(engine)[1:] == [["again", "done", "yes"]]


@pytest.mark.parametrize("first", [None, "other"])
def test_a_submit_fails_if_the_job_with_its_id_would_report_elsewhere(engine, first):
    do(engine, start_approval("job", first), start_approval("job"))
    assert read(engine) == [["approval", "failed", None]]


def test_a_stored_message_that_submits_one_id_twice_leaves_no_call_behind(engine):
    twice = [start_approval("job"), start_approval("job"), ("cancel_job", "job")]
    do(engine, ("pass_on", "ada", *twice))
    assert read(engine) == [["approval", "cancelled", None]]


# --- cancels and events ---


def test_calls_take_effect_in_their_order_and_a_missing_job_ignores_them(engine):
    calls = [("cancel_job", None), ("cancel_job", "job"), ("send_event", "job", "go", "early")]
    do(engine, *calls, start_approval("job", None), ("send_event", "job", "go", "late"))
    assert engine.job("job").result() == "late"


def test_a_refusal_undoes_a_cancel_and_an_event(engine):
    do(engine, start_approval("job"))
    with pytest.raises(Rejected):
        do(engine, ("send_event", "job", "go", "no"), ("cancel_job", "job"), ("refuse",))
    engine.run_until_idle()
    assert engine.describe("job").info.status == "waiting"


def test_a_cancel_that_comes_too_late_leaves_the_true_end(engine):
    do(engine, start_delivery(5, "job", "paid"))
    do(engine, ("cancel_job", "job"))
    assert read(engine) == [["paid", "done", Receipt(5)]]


def test_a_direct_call_records_its_cancels_and_events():
    office = Office("ada")
    office.do([("cancel_job", None), ("cancel_job", "a"), ("send_event", "b", "go", [1])])
    assert get_effects(office).cancelled == ["a"]
    assert get_effects(office).job_events == [("b", "go", [1])]


def test_handlers_may_have_the_names_of_the_calls():
    class Own(StoredActor[Log]):
        @handler
        def cancel_job(self) -> str:
            return "own"

        @handler
        def send_event(self) -> str:
            return "own"

    with TestEngine(entities=[Own]) as engine:
        ref = engine.ref(Own, "ada")
        assert ref.ask(Own.cancel_job()) == ref.ask(Own.send_event()) == "own"


@pytest.mark.slow
def test_a_crash_test_sees_each_call_take_effect_once():
    def scenario(engine):
        office = engine.ref(Office, "ada")
        office.send(make_do(start_approval("first", "first"), start_approval("second", "second")))
        office.send(make_do(("send_event", "first", "go", "yes"), ("cancel_job", "second")))

    def invariant(engine):
        assert sorted(read(engine)) == [["first", "done", "yes"], ["second", "cancelled", None]]

    assert crash_test(scenario, invariant, faults=["crash"], flows=[approve], entities=[Office])


# --- delete ---


def test_a_delete_silences_only_the_earlier_submits_whose_jobs_go_on(engine):
    do(engine, start_approval("old"))
    do(engine, start_approval("staged"), ("delete",), start_approval("new", "new"))
    engine.advance("3d")  # The key unloads, and its ids expire.
    for job_id in ("old", "staged", "new"):
        engine.send_event(job_id, "go", job_id)
        assert engine.job(job_id).result() == job_id
    engine.run_until_idle()
    assert read(engine) == [["new", "done", "new"]]


def test_a_silenced_update_starts_no_actor(engine):
    do(engine, start_approval("job"))
    do(engine, ("delete",))
    engine.advance("1h")
    start_count = Office.start_count
    engine.send_event("job", "go", "yes")
    engine.advance("1h")
    assert Office.start_count == start_count


@pytest.mark.parametrize("pause", [None, "1h"])
def test_a_submit_fails_if_a_delete_has_silenced_the_job_with_its_id(engine, pause):
    do(engine, start_approval("job"))
    if pause is None:
        do(engine, ("delete",), start_approval("job"))
    else:
        do(engine, ("delete",))
        engine.advance(pause)
        do(engine, start_approval("job"))
    assert read(engine) == [["approval", "failed", None]]


# --- hosts that crash ---


@asynccontextmanager
async def running(bank, **options):
    """Yield a worker, beside a host that may crash."""
    await bank.host_all(Office)
    system = bank.sim.node("worker")
    async with DurableEngine(
        bank.sim.store(), [*FLOWS.values()], system=system, **options
    ) as worker:
        yield worker


@contextmanager
def leaving_calls():
    """Keep all hosts from what follows a commit, as a crash does."""

    async def wait_for_ever(*_):
        await asyncio.Event().wait()

    with mock.patch.multiple(KeyJobs, start_jobs=wait_for_ever, apply_calls=wait_for_ever):
        yield


async def commit_and_crash(bank, *steps):
    with leaving_calls():
        bank.ref(Office).tell(make_do(*steps))
        await asyncio.sleep(0.5)
        bank.sim.crash("a")


async def restart(bank):
    bank.sim.restart("a")
    await asyncio.sleep(30)


def make_missed_jobs(connection):
    return MissedJobs(connection, partial(asyncio.sleep, 0))


def make_key_calls(connection):
    return KeyCalls(connection, ADA, make_missed_jobs(connection))


def count_rows(bank, *prefixes):
    return [bank.count_rows(prefix) for prefix in prefixes]


@simulated
async def test_only_what_follows_a_call_leaves_the_outbox_of_the_last_release(bank):
    await bank.host_all(Office)
    await commit_and_crash(bank, start_delivery(1), ("cancel_job", "x"), start_delivery(2))
    assert count_rows(bank, entity_layouts.OUTBOX, entity_layouts.JOB_CALLS) == [1, 2]
    shown = await bank.read_stored(Office)
    assert shown.waiting_calls == 2
    assert [call.kind for call in shown.calls] == ["cancel", "submit"]


@simulated
async def test_the_next_host_applies_what_a_crash_has_left_in_its_order(bank):
    async with running(bank):
        steps = [start_delivery(1), start_delivery(2, key="k"), start_approval("job")]
        await commit_and_crash(bank, *steps, ("send_event", "job", "go", "yes"))
        await restart(bank)
        assert delivered == [1, 2]
        assert await bank.ref(Office).ask(Office.read()) == [["approval", "done", "yes"]]


@pytest.mark.parametrize("key", [None, "k"])
@simulated
async def test_a_crash_before_the_creation_of_a_job_postpones_neither_of_its_times(bank, key):
    async with running(bank) as worker:
        submitted_at = bank.sim.time()

        async def wait_until(elapsed_s):
            await asyncio.sleep(submitted_at + elapsed_s - bank.sim.time())

        delivery = start_delivery(1, delay=100, key=key)
        await commit_and_crash(
            bank, delivery, start_approval("job", delay=10, timeout=100, key=key)
        )
        await asyncio.sleep(60)
        await restart(bank)
        await wait_until(99.9)
        assert delivered == []
        await wait_until(101)
        assert delivered == [1]
        await wait_until(109.9)
        assert (await worker.describe("job")).info.status == "waiting"
        await wait_until(112)
        assert (await worker.describe("job")).info.status == "failed"


@simulated
async def test_a_plain_submit_follows_the_calls_that_its_key_finds_at_its_load(bank, monkeypatch):
    monkeypatch.setattr("holon_actors.stored.hosting.cleanup._LEFT_JOB_S", 10_000)
    async with running(bank) as worker:
        await commit_and_crash(bank, ("cancel_job", "job"))
        await restart(bank)
        await bank.ref(Office).ask(make_do(start_approval("job", None)), timeout=60)
        assert bank.count_rows(entity_layouts.JOB_CALLS) == 0
        await asyncio.sleep(5)
        assert (await worker.describe("job")).info.status == "waiting"


@simulated
async def test_a_reader_or_another_key_finds_a_job_that_is_still_a_call(bank, monkeypatch):
    monkeypatch.setattr("holon_actors.stored.hosting.cleanup._LEFT_JOB_S", 10_000)
    async with running(bank) as worker:
        await commit_and_crash(bank, start_delivery(1, "read", key="k"))
        assert await worker.job("read") == Receipt(1)
        await restart(bank)
        await commit_and_crash(bank, start_approval("job"))
        await restart(bank)
        await bank.ref(Office, "bob").ask(make_do(("send_event", "job", "go", "bob")), timeout=60)
        assert await worker.job("job") == "bob"


@pytest.mark.slow
@pytest.mark.parametrize("call", [("cancel_job", "gone"), ("send_event", "gone", "go")])
@simulated
async def test_keys_that_miss_their_jobs_at_once_read_each_call_only_a_few_times(bank, call):
    key_count = 80
    await bank.host_all(Office)
    table = bank.sim.store().table
    read_table = table.read
    row_keys = []

    def read_and_note(*arguments):
        snapshot = read_table(*arguments)
        row_keys.extend(row.key for rows in snapshot.rows for row in rows)
        return snapshot

    with mock.patch.object(table, "read", read_and_note):
        offices = [bank.ref(Office, str(number)) for number in range(key_count)]
        await asyncio.gather(*(office.ask(make_do(call), timeout=60) for office in offices))
    assert bank.count_rows(entity_layouts.JOB_CALLS) == 0
    assert sum(key.startswith(entity_layouts.JOB_CALLS) for key in row_keys) < 10 * key_count


@simulated
async def test_a_shared_search_outlasts_the_reader_that_has_started_it(bank):
    await bank.host_all(Office)
    await commit_and_crash(bank, start_delivery(1, "plain"), start_approval("call"))
    connection = bank.connect()
    missed_jobs = make_missed_jobs(connection)
    earlier, cancelled, *others = [
        asyncio.ensure_future(missed_jobs.start([job_id]))
        for job_id in ("gone", "gone", "plain", "call")
    ]
    await earlier
    assert cancelled.cancel()
    await asyncio.gather(*others)
    assert all(await connection.get([keys.head("plain"), keys.head("call")]))


@simulated
async def test_a_slow_host_does_not_repeat_a_cancel_on_the_next_job_with_its_id(bank):
    async with running(bank) as worker:
        await commit_and_crash(bank, ("cancel_job", "job"), start_approval("job"))
        connection = connect(bank.sim.store())
        (rows,) = (await connection.read([keys.under(ADA.job_calls)])).rows
        for _ in range(2):
            await make_key_calls(connection).apply(rows)
        await asyncio.sleep(5)
        assert (await worker.describe("job")).info.status == "waiting"
        assert await bank.list_dead_letters() == []


@pytest.mark.parametrize("label", [None, "again"])
@pytest.mark.parametrize("has_outcome", [True, False])
@simulated
async def test_a_submit_takes_the_id_of_a_job_that_is_half_deleted(bank, label, has_outcome):
    await bank.host_all(Office)
    async with DurableEngine(bank.sim.store(), [deliver], system=bank.sim.node("old")) as worker:
        await (await worker.submit(deliver, 1, id="job"))
    connection = bank.connect()
    (head,) = await connection.get([keys.head("job")])
    mark = JobRows.of(head).start_deletion(connection.new_row_version())
    if not has_outcome:
        mark = mark._replace(deletes=[*mark.deletes, keys.outcome("job")])
    assert await connection.write(mark)

    await bank.ref(Office).ask(make_do(start_delivery(1, "job", label)))
    async with DurableEngine(bank.sim.store(), [deliver], system=bank.sim.node("new")):
        await asyncio.sleep(30)
    assert delivered == [1, 1]
    updates = [[label, "done", Receipt(1)]] if label else []
    assert await bank.ref(Office).ask(Office.read()) == updates


@simulated
async def test_a_replayed_submit_has_its_options_and_its_then(bank):
    async with running(bank) as worker:
        await worker.submit(deliver, 1, id="job")
        await bank.ref(Office).ask(make_do(start_delivery(2, "job", "paid", delay=100, key="k")))
        await asyncio.sleep(5)
        await worker.delete("job")
        (letter,) = await bank.list_dead_letters()
        await dead_letters.replay_dead_letters(bank.connect(), [letter.id])
        await asyncio.sleep(90)
        assert delivered == [1]
        await asyncio.sleep(30)
        lines = await bank.ref(Office).ask(Office.read())
        assert lines == [["paid", "failed", None], ["paid", "done", Receipt(2)]]


@simulated
async def test_a_delete_silences_its_jobs_although_its_host_crashes_before_the_erasure(bank):
    async with running(bank) as worker:
        await bank.ref(Office).ask(make_do(start_approval("old")))
        await commit_and_crash(bank, ("delete",), start_approval("new", "new"))
        assert bank.count_rows(ADA.delete_mark) == 0
        await restart(bank)
        await bank.crash_and_restart()
        for job_id in ("old", "new"):
            await worker.send_event(job_id, "go", job_id)
        await asyncio.sleep(10)
        assert await bank.ref(Office).ask(Office.read()) == [["new", "done", "new"]]


@simulated
async def test_the_mark_of_a_delete_is_renewed_and_lasts_as_long_as_the_jobs(bank, monkeypatch):
    monkeypatch.setattr(Office, "_holon_retention_s", 20)
    async with running(bank, retention=10) as worker:
        await bank.ref(Office, "bob").ask(make_do(("pass_on", "eve"), ("delete",)))
        await bank.ref(Office, "bob").ask(make_do(("delete",)))
        assert bank.count_rows(b"K") == 0  # A key without jobs has no mark.
        for job_id in ("first", "second"):
            await bank.ref(Office).ask(make_do(start_approval(job_id)))
            await bank.ref(Office).ask(make_do(("delete",)))
        await asyncio.sleep(70)
        assert count_rows(bank, ADA.delete_mark, entity_layouts.ID_EXPIRIES) == [1, 1]
        await bank.crash_and_restart()
        for job_id in ("first", "second"):
            await worker.send_event(job_id, "go", "yes")
        await asyncio.sleep(70)
        assert count_rows(bank, ADA.delete_mark, entity_layouts.ID_EXPIRIES) == [0, 0]
        assert await bank.ref(Office).ask(Office.read()) == []


@simulated
async def test_a_key_is_not_pruned_while_a_later_delete_would_have_to_silence_a_job(
    bank, monkeypatch
):
    monkeypatch.setattr(pruning, "_AGE_MIN_S", 0)
    async with running(bank):
        await bank.ref(Office).ask(make_do(("delete",), start_approval("ada's")))
        await bank.ref(Office, "bob").ask(make_do(start_approval("bob's")))
        await bank.ref(Office, "bob").ask(make_do(("delete",)))
        await asyncio.sleep(5)
        connection = bank.connect()
        await connection.read([])
        assert await pruning.prune_deleted_keys(connection, "Office") == 1
        assert bank.count_rows(ADA.head) == 1


@simulated
async def test_cancels_and_events_count_towards_the_limit_of_an_outage(bank, monkeypatch):
    monkeypatch.setattr(effects, "_OUTAGE_EFFECTS_MAX", 3)
    await bank.host_all(Office)
    office = bank.ref(Office)
    await office.ask(Office.read())
    with bank.refusing_commits():
        office.tell(make_do(("cancel_job", "first")))
        await asyncio.sleep(1)
        office.tell(make_do(("cancel_job", "a"), ("send_event", "b", "go")))
        asking = office.ask(make_do(("cancel_job", "c"), ("cancel_job", "d")), timeout=60)
        asking = asyncio.ensure_future(asking)
        await asyncio.sleep(1)
    assert "too many unsaved" in str(await find_outcome(asking))


@simulated
async def test_a_check_reports_a_then_that_new_code_cannot_read(bank):
    async with running(bank):
        await bank.ref(Office).ask(make_do(start_approval("job"), start_delivery(1, "done", "x")))
        await asyncio.sleep(5)
        await commit_and_crash(bank, start_approval("call"))
        assert (await entity_queries.check_states(bank.connect(), [Office])).problems == []
        rows = bank.sim.store().table.rows
        for key, row in list(rows.items()):  # This stands for a handler with another name.
            rows[key] = row._replace(value=row.value.replace(b"Office.hear", b"Office.gone"))
        (problem,) = (await entity_queries.check_states(bank.connect(), [Office])).problems
        assert (problem.reason, problem.key, problem.count) == ("unreadable-then", "ada", 2)


# --- real stores ---


@pytest.fixture(params=["sqlite", pytest.param("postgres", marks=pytest.mark.services("postgres"))])
def address(request, tmp_path):
    if request.param == "sqlite":
        return str(tmp_path / "office.db")
    return request.getfixturevalue("postgres_url")


@pytest.mark.system
async def test_hosts_that_race_for_the_calls_of_a_key_apply_each_once_and_in_order(address):
    steps = []
    for number in range(10):
        job_id = f"job-{number}"
        steps += [("cancel_job", job_id), start_approval(job_id, None)]
        steps += [
            start_delivery(number, f"hook-{number}", key="k"),
            ("send_event", job_id, "go", "1"),
        ]
    async with DurableEngine(address, [*FLOWS.values()], entities=[Office]) as engine:
        with mock.patch.object(KeyJobs, "apply_calls", return_value=False):
            await engine.ref(Office, "ada").ask(make_do(*steps), timeout=60)
        with ExitStack() as stack:
            stores = [stack.enter_context(closing(store_at(address))) for _ in range(3)]
            racers = [make_key_calls(connect(store)) for store in stores]
            await asyncio.gather(*(racer.apply_stored() for racer in racers))
        for number in range(10):
            assert await engine.job(f"job-{number}") == "1"
            assert (await engine.describe(f"job-{number}")).unread_events == []
            await engine.job(f"hook-{number}")
    assert delivered == [*range(10)]
