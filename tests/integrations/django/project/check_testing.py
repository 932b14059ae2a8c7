"""Tests as a user writes them, with pytest-django."""

import asyncio
import logging
from datetime import timedelta

import pytest
from django.db.models import TextChoices
from django.utils import timezone
from django.utils.functional import SimpleLazyObject
from django.utils.log import AdminEmailHandler
from django.utils.safestring import mark_safe
from django.utils.translation import gettext_lazy
from holon_transports import CodecError
from holon_transports.codec import dumps, loads
from ledger import tasks
from ledger.models import Note, Order

from holon_actors.integrations.django import Backend, jobs
from holon_actors.integrations.django.task_flows import module_of
from holon_actors.testing import TestEngine

DIARY = jobs.ref(tasks.Diary, "ada")  # before the test environment is set up
GUESTBOOK = jobs.ref(tasks.Guestbook, "hall")


def test_without_an_engine_a_job_waits_for_the_commit(db, django_capture_on_commit_callbacks):
    with django_capture_on_commit_callbacks(execute=True):
        jobs.submit("stored")
        DIARY.send(tasks.Write("stored"))
        GUESTBOOK.send(tasks.Guestbook.sign("stored"))
        assert jobs.count(flow="stored") == 0
    assert jobs.count(flow="stored") == 1


def test_an_engine_has_all_queues_and_sees_the_data_of_the_test(db, holon_engine):
    engine = holon_engine()
    order = Order.objects.create(cents=5)
    jobs.submit(tasks.book, order.pk)
    result = tasks.note.using(queue_name="mail").enqueue("a")
    assert tasks.note.get_result(result.id).status == "READY"
    engine.run_until_idle()
    assert (Order.objects.get().booked_cents, Note.objects.get().text) == (5, "a")
    assert tasks.note.get_result(result.id).return_value == ["a", 1]
    assert DIARY.ask(tasks.Write("b")) == ["b"]
    GUESTBOOK.send(tasks.Guestbook.sign("c"))
    assert GUESTBOOK.ask(tasks.Guestbook.sign("d")) == ["c", "d"]


def test_a_reference_can_be_the_input_of_a_job(holon_engine):
    holon_engine()
    assert jobs.describe(jobs.submit("any", DIARY).id).input == DIARY


def test_an_engine_with_flows_has_only_those(holon_engine):
    engine = holon_engine([tasks.echo])
    result = tasks.fail.enqueue("raise")
    engine.run_until_idle()
    assert tasks.fail.get_result(result.id).status == "READY"


def test_an_async_task_sees_committed_data(transactional_db, holon_engine):
    holon_engine()
    Note.objects.create(text="a")
    assert jobs.job(tasks.count_notes.enqueue("a").id).result()[1] == 1


@pytest.mark.parametrize("has_zones", [True, False])
def test_a_task_of_any_queue_waits_for_its_time(has_zones, db, settings, holon_engine):
    settings.USE_TZ = has_zones
    settings.TASKS = {"default": settings.TASKS["default"] | {"QUEUES": []}}
    engine = holon_engine()
    tasks.note.using(queue_name="any", run_after=timezone.now() + timedelta(hours=2)).enqueue("a")
    engine.advance("119m")
    assert not Note.objects.exists()
    engine.advance("3m")
    assert Note.objects.exists()


def test_a_task_sends_the_three_signals(db, holon_engine):
    engine, seen = holon_engine(), []

    def receiver(task_result, **_):
        seen.append(task_result.status)

    for name in ("task_enqueued", "task_started", "task_finished"):
        getattr(module_of(tasks.note, "signals"), name).connect(receiver, sender=Backend)
    for task in (tasks.note, tasks.fail_async):
        task.enqueue("raise")
        engine.run_until_idle()
    assert seen == ["READY", "RUNNING", "SUCCESSFUL", "READY", "RUNNING", "FAILED"]


def test_a_task_takes_only_json(holon_engine):
    holon_engine()
    result = tasks.note.enqueue(TextChoices("Size", "BIG").BIG, (b"a", 2**70, {1: None}))
    assert tasks.note.get_result(result.id).args == ["BIG", ["a", 2**70, {"1": None}]]
    for value in (timezone.now(), Note(pk=1)):
        with pytest.raises(TypeError, match="Unsupported type"):
            tasks.note.enqueue(value)


def test_strings_of_django_become_plain_ones():
    async def execute(value):
        async with TestEngine() as engine:
            return await engine.execute(tasks.echo, value)

    for value in (gettext_lazy("Monday"), mark_safe("Monday")):
        for found in (asyncio.run(execute(value)), loads(dumps([value]))[0]):
            assert (type(found), found) == (str, "Monday")


def test_models_and_querysets_are_rejected_without_a_query():
    for value in (Note(pk=1), {"a": [Note.objects.all()]}, SimpleLazyObject(Note)):
        for target in (tasks.price, "price"):
            with pytest.raises(CodecError, match="primary key"):
                jobs.submit(target, value)
    with pytest.raises(CodecError, match="primary key"):
        dumps(Note(pk=1))


def test_holon_logs_a_failed_task_whose_error_django_only_mails(holon_engine, caplog, monkeypatch):
    for logger in map(logging.getLogger, ("django.tasks", "django_tasks")):
        monkeypatch.setattr(logger, "handlers", [AdminEmailHandler()])
        monkeypatch.setattr(logger, "propagate", False)
    engine = holon_engine()
    result = tasks.fail.enqueue("raise")
    engine.run_until_idle()
    (record,) = [each for each in caplog.records if each.levelno == logging.ERROR]
    assert result.id in record.getMessage()
