"""Celery's own consumer on a store, within one process."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
from celery import _state, chord, exceptions
from celery.app.task import Context
from kombu import Queue
from kombu.common import Broadcast

from holon_actors.durable.claiming import OwnLease
from holon_actors.durable.client import ExpiringValues
from holon_actors.durable.consumer import JobConsumer, prefetch
from holon_actors.integrations.celery import slots
from holon_actors.integrations.celery.task_store import DISCARDED, REVOKED, TaskStore
from holon_actors.storage.store import Range
from tests.integrations.celery.kit import WAIT_S, jobs_of, wait_until
from tests.integrations.celery.stepped_worker import SteppedWorker, state


@pytest.fixture
def ran():
    return []


@pytest.fixture
def app(app_with, ran, monkeypatch, tmp_path):
    app = app_with(tmp_path / "jobs.db")
    monkeypatch.setattr(_state._tls, "current_app", app)  # A pool finds its tasks there.

    def note(value=None):
        ran.append(value)
        return value

    app.task(note, name="note", shared=False)
    app.task(note, name="late", shared=False, acks_late=True)

    @app.task(name="fail", shared=False, ignore_result=True, throws=(KeyError,))
    def fail():
        ran.append("fail")
        raise KeyError("no stock")

    @app.task(name="retry", shared=False, bind=True)
    def retry(self):
        ran.append(f"retry {self.request.retries}")
        if not self.request.retries:
            raise self.retry(countdown=0)
        return self.request.eta

    @app.task(name="requeue", shared=False, bind=True, acks_late=True)
    def requeue(self):
        if not self.request.delivery_info["redelivered"]:
            raise exceptions.Reject(requeue=True)

    @app.task(name="errback", shared=False)
    def errback(request, error, traceback):
        ran.append(type(error).__name__)

    return app


@pytest.fixture
def new_worker(app, monkeypatch):
    monkeypatch.setattr(OwnLease, "can_have_keeper", False)  # The keeper is a process.
    monkeypatch.setattr(slots, "_BLOCKED_AFTER_S", 3_600)  # The test's thread has other work too.
    with ExitStack() as stack:
        yield lambda **options: stack.enter_context(closing(SteppedWorker(app, **options)))


def test_a_job_lasts_until_its_task_ends(app, new_worker):
    result = app.send_task("note", [1])
    worker = new_worker()
    request = worker.start_without_finishing()
    assert request.acknowledged
    assert jobs_of(app).describe(result.id).info.status == "running"
    request.on_success((False, "1", 0.1))
    assert jobs_of(app).job(result.id).result(WAIT_S) == "SUCCESS"


def test_a_job_fails_with_the_error_of_its_task_and_can_be_resumed(app, new_worker, ran):
    result = app.send_task("fail")
    worker = new_worker()
    worker.run()
    job = worker.wait_for_job(result.id, "failed")
    assert "KeyError: 'no stock'" in job.info.error
    assert "in fail" in job.traceback
    jobs_of(app).resume(result.id)
    worker.run()
    assert ran == ["fail", "fail"]


@pytest.mark.parametrize(
    ("options", "order"),
    [
        ({}, ["urgent", "mail", "bulk 0", "bulk 1"]),
        ({"queue_order_strategy": "priority"}, ["urgent", "bulk 0", "bulk 1", "mail"]),
    ],
)
def test_queues_take_turns_within_a_priority(app, new_worker, ran, options, order):
    app.conf.update(task_queues=[Queue("bulk"), Queue("mail")], broker_transport_options=options)
    app.send_task("note", ["bulk 0"], queue="bulk")
    app.send_task("late", ["bulk 1"], queue="bulk")
    app.send_task("note", ["mail"], queue="mail")
    app.send_task("note", ["urgent"], queue="bulk", priority=5)
    worker = new_worker(prefetch=1)
    for _ in order:
        worker.run()
    assert ran == order


def test_a_worker_takes_only_known_and_due_tasks_up_to_its_prefetch_limit(app, new_worker):
    app.send_task("unknown")
    app.send_task("note", countdown=3_600)
    app.send_task("late")
    jobs_of(app).suspend("late")
    due = [app.send_task("note").id for _ in range(3)]
    worker = new_worker(prefetch=2)
    worker.receive_until(lambda: len(worker.received) == 2)
    assert {job.id for job in jobs_of(app).jobs(status="running")} == set(due[:2])


def test_without_prefetch_a_worker_takes_a_task_only_for_a_free_slot(app, new_worker, caplog):
    app.conf.worker_disable_prefetch = True
    app.send_task("note")
    second = app.send_task("note")
    worker = new_worker()
    request = worker.start_without_finishing()
    assert worker.deliveries.room == 0
    assert jobs_of(app).describe(second.id).info.status == "queued"
    request.on_success((False, "1", 0.1))
    assert worker.run().id == second.id
    assert "Ignoring" not in caplog.text


def test_a_task_that_waits_for_its_rate_limit_takes_no_slot(app, new_worker, ran):
    app.conf.worker_disable_prefetch = True
    app.tasks["late"].rate_limit = "1/h"
    app.send_task("late", ["first"])
    app.send_task("late", ["held back"])
    app.send_task("note", ["unlimited"])
    worker = new_worker()
    worker.run()
    worker.run()
    assert ran == ["first", "unlimited"]


def test_a_blocked_worker_gives_tasks_back_until_it_continues(app, new_worker, ran, monkeypatch):
    monkeypatch.setattr(slots, "_BLOCKED_AFTER_S", 0.01)
    worker = new_worker()
    worker.receive_until(lambda: worker.deliveries.room)
    result = app.send_task("note", [1])
    wait_until(lambda: not worker.deliveries.room)
    wait_until(lambda: jobs_of(app).describe(result.id).info.status == "queued")
    worker.run()
    assert ran == [1]


def test_a_busy_worker_leaves_a_new_task_to_a_free_slot(app, new_worker, monkeypatch):
    monkeypatch.setattr(prefetch, "_LEFT_TO_OTHERS_S", 3_600)
    app.send_task("note")
    busy = new_worker()
    busy.start_without_finishing()
    idle = new_worker()
    wait_until(lambda: len(busy.deliveries._consumer._fleet.holders) == 2)
    result = app.send_task("note")
    busy.receive_until(lambda: busy.deliveries._consumer._prefetch.is_waiting)
    assert idle.run().id == result.id


def test_the_names_of_many_queues_are_built_once(app, new_worker, monkeypatch):
    app.conf.task_queues = [Queue(f"tenant {number}") for number in range(20)]
    queue_counts = []
    serve = JobConsumer.serve

    def count_and_serve(self, groups, **options):
        queue_counts.append(len(groups))
        serve(self, groups, **options)

    monkeypatch.setattr(JobConsumer, "serve", count_and_serve)
    app.send_task("note", queue="tenant 19")
    worker = new_worker()
    worker.run()
    worker.close()
    assert sum(queue_counts) == 20


def test_the_tasks_of_a_process_count_for_their_chord_without_collisions(app, monkeypatch):
    writes = []
    replace = ExpiringValues.replace

    def note_and_replace(*args):
        written = replace(*args)
        writes.append(written is not None)
        return written

    def finish(number):
        request = Context(id=f"task {number}", group="group", group_index=number)
        app.backend.on_chord_part_return(request, "SUCCESS", number)

    monkeypatch.setattr(ExpiringValues, "replace", note_and_replace)
    with ThreadPoolExecutor(10) as threads:
        list(threads.map(finish, range(10)))
    assert writes == [True] * 10


def test_a_result_stands_that_the_pool_has_not_reported_at_a_shutdown(app, new_worker, ran):
    result = app.send_task("note")
    stopping = new_worker()
    stopping.next_request()
    (delivery,) = stopping.deliveries._unstarted
    delivery.phase = "committed"
    app.backend.mark_as_done(result.id, 1)
    stopping.close()
    new_worker().wait_for_job(result.id, "done")
    assert not ran


def test_a_retry_goes_behind_the_waiting_tasks(app, new_worker, ran):
    result = app.send_task("retry")
    app.send_task("note", ["waiting"])
    worker = new_worker()
    for _ in range(3):
        worker.run()
    assert ran == ["retry 0", "waiting", "retry 1"]
    assert jobs_of(app).job(result.id).result(WAIT_S) == "RETRY"


def test_a_task_with_a_countdown_still_sees_its_eta(app, new_worker):
    result = app.send_task("retry", retries=1, countdown=0.01)
    new_worker().run()
    assert result.get(WAIT_S) is not None


def test_a_rejected_task_is_delivered_again(app, new_worker):
    result = app.send_task("requeue")
    worker = new_worker()
    worker.run()
    worker.run()
    assert jobs_of(app).job(result.id).result(WAIT_S) == "SUCCESS"


def test_a_task_with_its_own_strategy_ends_at_its_acknowledgement(app, new_worker):
    messages = []
    app.tasks["note"].Strategy = lambda *_: lambda message, *_: messages.append(message)
    result = app.send_task("note")
    worker = new_worker()
    worker.receive_until(lambda: messages)
    assert jobs_of(app).describe(result.id).info.status == "running"
    messages[0].ack()
    worker.wait_for_job(result.id, "done")


@pytest.mark.parametrize(
    ("body", "content_type", "error"),
    [
        ("{", "application/json", "DecodeError"),
        ("[1]", "application/json", "ValueError"),
        ("", "application/x-python-serialize", "ContentDisallowed"),
    ],
)
def test_a_message_that_cannot_be_decoded_fails_its_job(app, new_worker, body, content_type, error):
    with app.producer_or_acquire() as producer:
        headers = {"task": "note", "id": "damaged"}
        producer.publish(body, "celery", headers=headers, content_type=content_type)
    jobs_of(app).submit("note", "no message", id="foreign")
    result = app.send_task("note", [1])
    worker = new_worker()
    worker.run()
    assert result.get(WAIT_S) == 1
    assert error in worker.wait_for_job("damaged", "failed").info.error
    assert "not published" in worker.wait_for_job("foreign", "failed").info.error
    assert app.AsyncResult("damaged").failed()


@pytest.mark.parametrize("cause", ["shutdown", "late lease", "cancelled queue"])
def test_a_dropped_message_is_released_and_never_starts(app, new_worker, ran, monkeypatch, cause):
    result = app.send_task("note")
    worker = new_worker()
    request = worker.next_request()
    if cause == "shutdown":
        worker.stop()
    elif cause == "late lease":
        monkeypatch.setattr(JobConsumer, "has_lease", False)
    else:
        worker.cancel_task_queue("celery")
    worker.wait_for_job(result.id, "queued")
    worker.run(request)
    assert (ran, result.state) == ([], "PENDING")


def test_a_prefetched_task_that_an_operator_cancels_does_not_start(app, new_worker, ran):
    result = app.send_task("note")
    worker = new_worker(prefetch=1)
    request = worker.next_request()
    jobs_of(app).cancel(result.id)
    wait_until(lambda: worker.deliveries.room)
    worker.run(request)
    assert (ran, result.state) == ([], "REVOKED")


def test_after_a_crash_only_an_acknowledged_task_fails(app, new_worker, ran):
    part = app.signature("note", ["early"], task_id="early").on_error(app.signature("errback"))
    callback = chord([part], app.signature("note"), app=app).delay()
    app.send_task("late", ["late"])
    app.send_task("note", ["prefetched"])
    crashing = new_worker()
    crashing.start_without_finishing()
    crashing.start_without_finishing()
    crashing.crash()

    worker = new_worker()
    assert worker.run().delivery_info["redelivered"]
    worker.run()
    assert ran == ["WorkerLostError", "late", "prefetched"]
    assert "WorkerLostError" in worker.wait_for_job("early", "failed").info.error
    assert callback.failed()


@pytest.mark.parametrize("has_stored_start", [False, True])
@pytest.mark.parametrize(
    ("task", "end"), [("note", "SUCCESS"), ("late", "SUCCESS"), ("retry", "RETRY")]
)
def test_a_task_that_has_ended_before_a_crash_stands(
    app, new_worker, ran, has_stored_start, task, end
):
    result = app.send_task(task)
    crashing = new_worker()
    request = crashing.start_without_finishing() if has_stored_start else crashing.next_request()
    crashing.stop_writing()
    crashing.run(request)
    crashing.crash()

    new_worker().wait_for_job(result.id, "done")
    assert jobs_of(app).job(result.id).result() == end
    assert len(ran) == 1


@pytest.mark.parametrize("when", ["queued", "prefetched", "prefetched, without a command"])
def test_a_revoked_task_does_not_start(app, new_worker, ran, when):
    result = app.send_task("note")
    if when == "queued":
        result.revoke()
    worker = new_worker()
    if when != "queued":
        request = worker.next_request()
        if when == "prefetched":
            result.revoke()
        else:
            TaskStore.of(app).values.put(REVOKED + result.id, DISCARDED, 3_600)
        worker.receive_until(lambda: result.id in state.revoked)
        worker.run(request)
    worker.wait_for_job(result.id, "done")
    assert (ran, result.state) == ([], "REVOKED")


def test_a_command_gets_its_reply(app, new_worker):
    worker = new_worker()
    with ThreadPoolExecutor(1) as thread:
        for _ in range(2):
            replies = thread.submit(app.control.ping, timeout=WAIT_S, limit=1)
            worker.receive_until(replies.done)
            assert replies.result() == [{"stepped@test": {"ok": "pong"}}]
    assert jobs_of(app).jobs() == []


def test_each_worker_gets_a_broadcast_task(app, new_worker, ran):
    app.conf.task_queues = [Broadcast("caches")]
    workers = [new_worker(), new_worker()]
    app.send_task("note", ["clear"], queue="caches")
    for worker in workers:
        worker.run()
    assert ran == ["clear", "clear"]


def test_a_receiver_gets_the_events_of_its_routing_key(app, new_worker):
    events = []
    with app.connection() as connection:
        receiver = app.events.Receiver(connection, {"*": events.append}, "task.succeeded")
        with receiver.consumer_context(wakeup=False) as (listening, *_):
            result = app.send_task("note")
            new_worker().run()
            listening.drain_events(timeout=WAIT_S)
    assert [(event["type"], event["uuid"]) for event in events] == [("task-succeeded", result.id)]


def test_events_without_a_receiver_write_nothing(app, new_worker):
    app.conf.task_send_sent_event = True
    app.send_task("note")
    worker = new_worker()
    worker.run()
    worker.close()
    snapshot = TaskStore.of(app).call(lambda jobs: jobs.connection.read([Range(b"vm", b"vn")]))
    assert not snapshot.rows[0]


def test_a_failed_task_has_its_own_retention(app, new_worker, monkeypatch):
    monkeypatch.setenv("HOLON_FAILED_RETENTION", "30d")

    @app.task(name="divide", shared=False)
    def divide():
        return 1 / 0

    divide.delay()
    new_worker().run()
    wait_until(lambda: jobs_of(app).count(error="ZeroDivision"))
    (job,) = jobs_of(app).jobs()
    head = TaskStore.of(app).call(lambda jobs: jobs.find(job.id)).head
    assert head.expires_at - job.finished_at == pytest.approx(30 * 86_400)


def test_a_worker_deletes_what_has_expired(app, new_worker, monkeypatch):
    monkeypatch.setenv("HOLON_RETENTION", "1ms")
    app.conf.result_expires = 0.001
    result = app.send_task("note")
    new_worker().run()
    wait_until(lambda: not jobs_of(app).jobs() and result.backend.get_state(result.id) == "PENDING")
