"""Tests with the project's real store and workers. Django is set up in their process."""

import io
import json
import subprocess
import sys
from contextlib import contextmanager, suppress
from datetime import timedelta
from pathlib import Path

import django
import pytest
from asgiref.sync import async_to_sync
from django.core.management import call_command
from django.db import connection, transaction
from django.test.utils import CaptureQueriesContext
from django.utils import timezone, translation

from holon_actors.flows import FlowInputError
from holon_actors.integrations.django import jobs
from holon_actors.jobs import JobNotFound

django.setup()
from ledger import tasks  # noqa: E402
from ledger.models import Note  # noqa: E402

WORKER = [sys.executable, Path(__file__).with_name("manage.py"), "holon_worker", "--json"]


@contextmanager
def running_worker(*options, stderr=None):
    command = [*WORKER, *options]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=stderr, cwd="/") as process:
        try:
            yield json.loads(process.stdout.readline())
        finally:
            process.terminate()
    assert process.returncode == 0


@pytest.fixture(scope="module")
def log(tmp_path_factory):
    return tmp_path_factory.mktemp("worker") / "log"


@pytest.fixture(scope="module", autouse=True)
def worker(log):
    call_command("migrate", run_syncdb=True, verbosity=0)
    call_command("holon", "jobs")  # fails unless `migrate` has created the store
    with log.open("w") as stderr, running_worker(stderr=stderr) as announced:
        yield announced


@contextmanager
def rolled_back():
    with transaction.atomic():
        yield
        transaction.set_rollback(True)


def finished(result):
    with suppress(Exception):
        jobs.job(result.id).result(60)
    result.refresh()
    return result


def test_the_worker_has_all_of_the_default_queue(worker):
    assert {"book", "ledger.tasks.note"} <= set(worker["flows"])
    assert (worker["schedules"], worker["entities"]) == (["yearly"], ["Diary", "Guestbook"])
    assert "password" not in worker["store"]


def test_a_job_exists_only_after_the_commit():
    with transaction.atomic():
        kept = jobs.submit(tasks.echo, "kept")
        with rolled_back():
            lost = [*jobs.submit_many(tasks.echo, ["a", "b"]), tasks.note.enqueue("lost")]
        with pytest.raises(JobNotFound):
            jobs.describe(kept.id)
        with pytest.raises(FlowInputError):
            jobs.submit(tasks.price, "no number")
        assert jobs.execute(tasks.echo, "at once") == "at once"
    assert kept.result(60) == "kept"
    for job in lost:
        with pytest.raises(JobNotFound):
            jobs.describe(job.id)


def test_a_submit_is_one_statement_of_a_transaction_in_postgresql():
    with transaction.atomic(), CaptureQueriesContext(connection) as queries:
        jobs.submit(tasks.echo, "one")
    assert len(queries) == (connection.vendor == "postgresql")


def test_events_and_sends_follow_the_transaction_but_asks_do_not():
    job, diary = jobs.submit(tasks.approval), jobs.ref(tasks.Diary, "ada")
    for block, text in ((rolled_back, "no"), (transaction.atomic, "yes")):
        with block():
            diary.send(tasks.Write(text))
            jobs.send_event(job.id, "decision", text)
            assert text not in diary.ask(tasks.Write(""))
    assert job.result(60) == "yes"
    while "yes" not in (lines := diary.ask(tasks.Write(""))):
        pass
    assert "no" not in lines


def test_the_sends_to_a_stored_actor_follow_the_transaction():
    book = jobs.ref(tasks.Guestbook, "hall")
    book.send(tasks.Guestbook.sign("first"))
    for block, text in ((rolled_back, "no"), (transaction.atomic, "yes")):
        with block():
            book.send(tasks.Guestbook.sign(text), id=text)
            assert text not in book.ask(tasks.Guestbook.sign("asked"), 60, id=f"ask {text}")
    lines = (line for _, line in book.history(follow=True, timeout=60))
    assert [next(lines) for _ in range(4)] == ["first", "asked", "asked", "yes"]
    Note.objects.create(text="hall")
    assert book.ask(tasks.Guestbook.count_notes(), 60) == 1


def test_a_lazy_string_has_the_language_of_the_caller():
    monday = translation.gettext_lazy("Monday")
    with translation.override("de"):
        waiting = jobs.submit(tasks.approval)
        jobs.send_event(waiting.id, "decision", monday)
        made = [waiting, jobs.submit(tasks.echo, monday), *jobs.submit_many("echo", [monday])]
        diary = jobs.ref(tasks.Diary, "bob")
        diary.send(tasks.Write(monday))
        assert diary.ask(tasks.Write(monday)) == ["Montag"] * 2
    assert [job.result(60) for job in made] == ["Montag"] * 3


def test_a_task_has_its_arguments_times_and_result():
    due = timezone.now() + timedelta(milliseconds=300)
    result = tasks.note.using(run_after=due, priority=7).enqueue("a", times=2)
    assert result.status == "READY"
    found = tasks.note.get_result(finished(result).id)
    assert (found.args, found.kwargs, found.return_value) == (["a"], {"times": 2}, ["a", 2])
    assert (found.task.priority, found.task.run_after, found.attempts) == (7, due, 1)
    assert due - timedelta(milliseconds=50) <= found.started_at <= found.finished_at
    counted = finished(async_to_sync(tasks.count_notes.aenqueue)("aa"))
    assert counted.return_value == [counted.id, 1]


def test_a_running_task_has_that_status_and_the_resources_of_its_module():
    assert finished(tasks.inspect_itself.enqueue()).return_value == ["RUNNING", True]


@pytest.mark.parametrize("task", [tasks.fail, tasks.fail_async], ids=["sync", "async"])
@pytest.mark.parametrize(
    ("how", "kind"), [("raise", tasks.Overdrawn), ("return", TypeError), ("exit", SystemExit)]
)
def test_a_failed_task_has_its_error_and_is_logged_once(task, how, kind, log):
    result = finished(task.enqueue(how))
    (error,) = result.errors
    assert (result.status, result.attempts, error.exception_class) == ("FAILED", 1, kind)
    assert "Traceback" in error.traceback
    jobs.execute(tasks.echo, "the worker continues")
    lines = log.read_text().splitlines()
    (at,) = [at for at, line in enumerate(lines) if line.startswith("ERROR") and result.id in line]
    assert lines[at].startswith("ERROR django")
    assert lines[at + 1].startswith("Traceback")


def test_a_cancelled_task_has_failed_and_a_deleted_one_does_not_exist():
    result = tasks.note.using(run_after=timezone.now() + timedelta(days=1)).enqueue("never")
    jobs.cancel(result.id)
    assert finished(result).errors[0].exception_class.__name__ == "JobCancelled"
    jobs.delete(result.id)
    for unknown in (result.id, "", "\0", 7, "x" * 9_000, jobs.submit(tasks.echo, "no task").id):
        with pytest.raises(tasks.DoesNotExist):
            tasks.note.get_result(unknown)


def test_a_queue_waits_for_its_worker_which_takes_priorities_first():
    results = [
        tasks.note.using(queue_name="mail", priority=each).enqueue(f"mail {each}")
        for each in (-100, 100, 0)
    ]
    finished(tasks.note.enqueue("later"))
    notes = Note.objects.filter(text__startswith="mail").order_by("pk")
    assert not notes.exists()
    with running_worker("--queue=mail", "--concurrency=1", "--isolation=process") as announced:
        assert [finished(each).status for each in results] == ["SUCCESSFUL"] * 3
    assert all(name.endswith("@mail") for name in announced["flows"])
    assert (announced["schedules"], announced["entities"]) == ([], [])
    assert [each.text for each in notes] == ["mail 100", "mail 0", "mail -100"]


def test_a_task_runs_again_after_its_supervised_process_is_killed():
    with running_worker("--queue", "mail", "--processes", "1", "--lease", "2s"):
        result = finished(tasks.crash_once.enqueue())
    assert (result.return_value, result.attempts) == (2, 2)
    assert result.started_at < result.last_attempted_at <= result.finished_at


def test_an_unknown_queue_is_a_usage_error():
    ran = subprocess.run([*WORKER, "--queue", "male"], capture_output=True, text=True)
    assert ran.returncode == 2
    assert "has only default, mail" in ran.stderr


def test_the_holon_command_has_the_store_and_its_exit_codes():
    job, printed = jobs.submit(tasks.echo, "hello"), io.StringIO()
    call_command("holon", "jobs", "result", job.id, stdout=printed)
    assert "hello" in printed.getvalue()
    with pytest.raises(SystemExit, match="2"):
        call_command("holon", "jobs", "--no-such-option")
