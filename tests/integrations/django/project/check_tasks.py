"""The options, schedules and fakes of tasks, and the packages that define them."""

import asyncio
import threading
from datetime import UTC, datetime, timedelta, timezone

import pytest
from django.core.checks import run_checks
from ledger import tasks

from holon_actors.blocking import DurableEngine
from holon_actors.durable import Schedule
from holon_actors.flows import Args, FlowInputError, FlowTimeout
from holon_actors.integrations.django import jobs, task_flows
from holon_actors.integrations.django.project import load_project
from holon_actors.integrations.django.task_flows import module_of


def finished(engine, result):
    engine.advance("1h")
    result.refresh()
    return result


@pytest.mark.parametrize(("how", "attempts"), [("raise", 3), ("return", 1)])
def test_a_task_has_its_most_specific_options_and_finishes_once(
    how, attempts, settings, holon_engine
):
    general = {"retries": 5, "retry_on": ["ledger.tasks.Overdrawn"]}
    settings.HOLON = {"TASKS": {"ledger.tasks.fail": {"retries": 2}, "ledger.*": general}}
    seen = []

    def receiver(task_result, **_):
        seen.append(task_result.attempts)

    module_of(tasks.fail, "signals").task_finished.connect(receiver)
    result = finished(holon_engine(), tasks.fail.enqueue(how))
    assert (result.status, result.attempts, seen) == ("FAILED", attempts, [attempts])


@pytest.mark.parametrize("retries", [0, 2, 6])
def test_a_resumed_task_finishes_once_more_and_has_the_time_of_its_last_attempt(
    retries, settings, holon_engine
):
    settings.HOLON = {"TASKS": {"*": {"retries": retries}}}
    engine, seen = holon_engine(), []

    def receiver(task_result, **_):
        seen.append(task_result)

    module_of(tasks.fail, "signals").task_finished.connect(receiver)
    result = finished(engine, tasks.fail.enqueue("raise"))
    for _ in range(2):
        jobs.resume(result.id)
        finished(engine, result)
    assert [each.attempts for each in seen] == [(retries + 1) * run for run in (1, 2, 3)]
    if retries:
        assert result.last_attempted_at - result.started_at > timedelta(hours=1)


def test_a_task_that_raises_cancelled_error_fails_with_that_class(holon_engine):
    async def await_cancelled_task(text):
        raise asyncio.CancelledError

    engine, seen = holon_engine(), []

    def receiver(task_result, **_):
        seen.extend(task_result.errors)

    module_of(tasks.note, "signals").task_finished.connect(receiver)
    engine.fake(tasks.note, await_cancelled_task)
    result = finished(engine, tasks.note.enqueue("a"))
    assert [each.exception_class for each in result.errors + seen] == [asyncio.CancelledError] * 2


@pytest.mark.parametrize("hours", [-5, 0, 9])
@pytest.mark.parametrize(("time", "status"), [(datetime.min, "FAILED"), (datetime.max, "READY")])
def test_run_after_may_be_the_first_or_the_last_datetime(time, status, hours, holon_engine):
    run_after = time.replace(tzinfo=timezone(timedelta(hours=hours)))
    result = finished(holon_engine(), tasks.fail.using(run_after=run_after).enqueue("raise"))
    assert (result.status, result.attempts) == (status, int(status == "FAILED"))
    assert abs(result.task.run_after - time.replace(tzinfo=UTC)) < timedelta(hours=10)


def test_a_task_times_out(settings, holon_engine):
    async def hang(text):
        await asyncio.Event().wait()

    settings.HOLON = {"TASKS": {"*": {"timeout": "10ms"}}}
    seen = []

    def receiver(task_result, **_):
        seen.append(task_result)

    module_of(tasks.note, "signals").task_finished.connect(receiver)
    holon_engine().fake(tasks.note, hang)
    with pytest.raises(FlowTimeout):
        jobs.job(tasks.note.enqueue("a").id).result()
    assert seen == []


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ([], " is []"),
        ({"*": 2}, '["*"] is 2'),
        ({"*": {"durable": True}}, '["*"]["durable"]'),
        ({"*": {"timeout": "soon"}}, '["*"]["timeout"]'),
        ({"*": {"retry_on": "ledger.Missing"}}, '["*"]["retry_on"]'),
        ({"*": {"retry_on": ".tasks.Overdrawn"}}, '["*"]["retry_on"]'),
        ({"*.note": {"retry_on": OSError}}, " gives ledger.tasks.note"),
        ({"leger.*": {}}, '["leger.*"] matches no'),
    ],
)
def test_an_invalid_option_fails_the_system_check_with_its_path(given, message, settings):
    settings.HOLON = {"TASKS": given}
    (error,) = run_checks()
    assert error.msg.startswith(f'HOLON["TASKS"]{message}')


@pytest.mark.parametrize("data", [Args("a", times=2), ("a", 2), {"text": "a", "times": 2}])
def test_a_schedule_gives_its_input_to_the_fake_of_a_task(data, holon_engine):
    schedule = Schedule(tasks.note.using(queue_name="mail"), every="1h", input=data)
    engine, seen = holon_engine(schedules=[schedule]), []
    engine.fake(tasks.note, lambda text, times: seen.append(text * times))
    engine.advance("2h")
    assert seen == ["aa", "aa"]


def test_a_schedule_needs_the_arguments_of_its_task():
    with pytest.raises(FlowInputError, match="text"):
        Schedule(tasks.note, every="1h")


def test_a_schedule_belongs_to_the_queue_of_its_task(monkeypatch):
    monkeypatch.setattr(tasks, "hourly", Schedule(tasks.crash_once, every="1h"), raising=False)
    assert load_project(["mail"]).schedules == [tasks.hourly]
    assert load_project(["default"]).schedules == [tasks.yearly]


@pytest.mark.parametrize(
    ("how", "line"), [("raise", "ledger.tasks.Overdrawn: by 5 cents"), ("exit", "SystemExit: 3")]
)
def test_a_traceback_ends_with_its_error(how, line, holon_engine):
    (error,) = finished(holon_engine(), tasks.fail.enqueue(how)).errors
    assert error.traceback.splitlines()[-1] == line


may_return = threading.Event()


def wait():
    may_return.wait(60)


def test_a_thread_that_outlives_its_timeout_reports_no_success(settings, transactional_db):
    settings.HOLON = {"TASKS": {"*": {"timeout": "200ms"}}}
    task, seen = tasks.task(wait), []

    def receiver(task_result, **_):
        seen.append(task_result.status)

    module_of(task, "signals").task_finished.connect(receiver)
    flow = task_flows.flow_of(task, "default")
    with DurableEngine(":memory:", flows=[flow]) as engine:
        with pytest.raises(FlowTimeout):
            engine.execute(flow, task_flows.call_of(task, [], {}))
        may_return.set()
    assert seen == []


def first(): ...
def second(): ...


@pytest.mark.parametrize(("name", "function"), [("django.tasks", first), ("django_tasks", second)])
def test_a_task_has_the_signals_and_exceptions_of_its_package(name, function, holon_engine):
    package, seen = pytest.importorskip(name), []
    task = package.task(function)

    def receiver(task_result, **_):
        seen.append(type(task_result))

    for signal in ("task_enqueued", "task_started", "task_finished"):
        getattr(package.signals, signal).connect(receiver)
    assert finished(holon_engine(), task.enqueue()).status is package.TaskResultStatus.SUCCESSFUL
    assert seen == [package.TaskResult] * 3
    with pytest.raises(package.exceptions.TaskResultDoesNotExist):
        task.get_result("unknown")
    with pytest.raises(package.exceptions.TaskException):
        task.using(queue_name="unknown")


def test_a_project_keeps_a_named_flow_beside_its_variant(tmp_path, monkeypatch):
    (tmp_path / "pages.py").write_text(
        "from holon_actors import flow\n@flow(name='render')\ndef draw(page): return page\n"
        "alone = draw.with_meta(isolation='process')\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    assert {"render", "alone"} <= {job.meta.name for job in load_project(packages=["pages"]).flows}
