"""Publishing, states and schedules, without a worker."""

import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime

import pytest
from celery import Celery, exceptions, signals
from celery.app.task import Context
from celery.beat import Service
from celery.schedules import crontab
from kombu import Exchange, Queue
from kombu.common import Broadcast
from kombu.exceptions import OperationalError

from holon_actors.durable import ValueTooLarge
from holon_actors.durable.admin import plain_input
from holon_actors.errors import ConfigError
from holon_actors.integrations.celery import use_holon
from holon_actors.integrations.celery.beat import schedules_of
from holon_actors.integrations.celery.task_store import TaskStore
from holon_actors.testing import TestEngine
from tests.integrations.celery.kit import jobs_of, new_app


@pytest.mark.parametrize(("broker", "priority"), [("memory://", 3), ("redis+socket:///none", -3)])
def test_priorities_keep_the_order_of_the_replaced_broker(app_with, broker, priority):
    app = app_with(broker_url=broker)
    result = app.send_task("mail", priority=3)
    assert jobs_of(app).describe(result.id).info.priority == priority


def test_an_exchange_routes_by_the_declared_queues(app_with):
    app = app_with(task_queues=[Queue("feeds", Exchange("news", "topic"), routing_key="feed.#")])
    result = app.send_task("fetch", exchange="news", routing_key="feed.rss")
    assert jobs_of(app).describe(result.id).info.flow == "fetch@feeds"
    with pytest.raises(ConfigError, match="no queue"):
        app.send_task("fetch", exchange="news", routing_key="video")


def test_operators_see_arguments_only_as_argsrepr_shows_them(app_with):
    app = app_with()
    result = app.send_task("pay", ["4111"], argsrepr="(<card>,)")
    jobs = jobs_of(app)

    async def read_as_dashboard():
        return await plain_input(jobs._engine._jobs, result.id)

    shown = jobs._read(read_as_dashboard)
    assert shown["args"] == "(<card>,)"
    assert "body" not in str(shown)


def test_a_queued_task_that_an_operator_cancels_is_revoked(app_with):
    app = app_with()
    result = app.send_task("mail")
    jobs_of(app).cancel(result.id)
    assert result.state == "REVOKED"
    assert app.send_task("mail", task_id=result.id).state == "PENDING"


def test_a_waiting_caller_gets_each_state_once(app_with):
    app = app_with()
    app.backend.store_result("import", {"rows": 5}, "PROGRESS")
    metas = []
    with pytest.raises(exceptions.TimeoutError):
        app.AsyncResult("import").get(timeout=0.03, on_message=metas.append)
    assert [meta["result"] for meta in metas] == [{"rows": 5}]


def test_a_chord_counts_each_of_its_concurrent_and_repeated_tasks_once(app_with, tmp_path):
    app = app_with(tmp_path / "jobs.db")
    app.backend.set_chord_size("sum", 9)

    def finish(index):
        callback = app.signature("total")
        request = Context(id=f"part-{index}", group="sum", group_index=index, chord=callback)
        app.backend.mark_as_done(request.id, index, request)

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(finish, [*range(1, 9)] * 2))
    assert jobs_of(app).jobs() == []
    finish(0)
    (job,) = jobs_of(app).jobs()
    assert str(list(range(9))) in jobs_of(app).describe(job.id).input.args


@pytest.mark.slow
def test_a_result_expires_after_its_last_write(app_with):
    app = app_with(result_expires=3_600)
    with TestEngine([abs]) as engine:
        app.backend.mark_as_started("report")
        engine.advance("40m")
        app.backend.mark_as_done("report", 1)
        engine.advance("40m")
        assert app.AsyncResult("report").state == "SUCCESS"
        engine.advance("40m")
        assert app.AsyncResult("report").state == "PENDING"


@pytest.mark.slow
def test_a_crontab_needs_its_day_and_its_weekday_in_the_time_zone(app_with):
    first_monday = crontab(minute=30, hour=0, day_of_month="1-7", day_of_week="mon")
    entry = {"task": "report", "schedule": first_monday}
    app = app_with(timezone="Europe/Berlin", beat_schedule={"monthly": entry})
    start = datetime(2026, 1, 1, tzinfo=UTC)
    with TestEngine([], schedules=schedules_of(app), start=start) as engine:
        engine.advance("20d")
        (job,) = engine.jobs(flow="report")
    assert f"{datetime.fromtimestamp(job.accepted_at, UTC):%d %H:%M}" == "04 23:30"


def test_a_schedule_with_its_own_code_is_left_to_celery_beat(app_with):
    entries = {"odd": {"task": "report", "schedule": crontab(nowfun=datetime.now)}}
    with pytest.raises(ConfigError, match=r"'odd'.*celery beat"):
        schedules_of(app_with(beat_schedule=entries))
    assert not schedules_of(app_with(beat_schedule=entries, beat_scheduler="celery.beat:Scheduler"))


def test_only_eager_mode_works_without_a_store(monkeypatch):
    # Another test may have imported the Django app, whose store would then be used.
    monkeypatch.delitem(sys.modules, "holon_actors.integrations.django", raising=False)
    monkeypatch.delenv("HOLON_STORE", raising=False)
    with new_app(None, task_always_eager=True) as app:

        @app.task(shared=False)
        def double(number):
            return 2 * number

        assert double.delay(2).get() == 4
        app.conf.task_always_eager = False
        with pytest.raises(ConfigError, match="has no store"):
            double.delay(2)


def test_celery_beat_warns_only_while_a_worker_has_its_schedule(app_with, caplog):
    app = app_with(beat_schedule={"daily": {"task": "report", "schedule": 86_400}})
    signals.beat_init.send(sender=Service(app))
    assert not caplog.records
    with TestEngine([], schedules=schedules_of(app)):
        signals.beat_init.send(sender=Service(app))
    assert "will run twice" in caplog.text


def test_a_queue_is_counted_and_purged_without_other_queues_and_flows(app_with):
    app = app_with()
    purged = [app.send_task("a"), app.send_task("b"), app.send_task("b", countdown=3_600)]
    app.send_task("a", queue="mail")
    jobs_of(app).submit("a_flow", 1)
    with app.connection() as connection:
        channel = connection.default_channel
        assert channel.queue_declare("celery", passive=True).message_count == 2
        assert channel.queue_purge("celery") == 3
    assert {result.state for result in purged} == {"REVOKED"}
    assert {job.flow for job in jobs_of(app).jobs(status="queued")} == {"a@mail", "a_flow"}


@pytest.mark.slow
def test_a_message_that_is_too_large_fails_at_the_call(app_with):
    with pytest.raises(ValueTooLarge, match=r"task upload .* 12 MB"):
        app_with().send_task("upload", ["x" * 13_000_000])


def test_code_that_reaches_for_redis_is_told_of_holon(app_with):
    app = app_with()
    with app.connection() as connection:
        for part in (connection.channel(), app.backend):
            with pytest.raises(AttributeError, match="Holon"):
                part.client.llen("celery")


def test_a_broadcast_task_without_a_worker_is_rejected(app_with):
    app = app_with(task_queues=[Broadcast("caches")])
    with pytest.raises(ConfigError, match="no `celery worker`"):
        app.send_task("clear", queue="caches")


@pytest.mark.parametrize(
    ("settings", "call"),
    [
        ({}, lambda app: app.send_task("track", retry=False)),
        ({"task_publish_retry": False}, lambda app: app.send_task("track")),
        ({}, lambda app: app.connection().ensure_connection(max_retries=0)),
        ({}, lambda app: app.pool.acquire().ensure_connection(max_retries=0)),
        ({}, lambda app: app.control.ping()),
    ],
)
def test_some_calls_do_not_wait_for_a_store_that_is_down(app_with, caplog, settings, call):
    with pytest.raises(OperationalError, match="refused"):
        call(app_with("postgresql://shop@127.0.0.1:1/shop", **settings))
    assert "retrying" not in caplog.text


def test_applications_share_the_client_of_a_server_but_not_of_a_file(app_with, tmp_path):
    server = "postgresql://shop@127.0.0.1:1/shop"
    assert jobs_of(app_with(server)) is jobs_of(app_with(server))
    assert jobs_of(app_with(tmp_path / "jobs.db")) is not jobs_of(app_with(tmp_path / "jobs.db"))


def test_transactional_has_to_be_a_boolean():
    with pytest.raises(ConfigError, match="transactional"):
        use_holon(Celery(set_as_current=False), transactional="no")


def test_a_late_start_does_not_replace_a_success(app_with):
    backend = app_with().backend
    backend.mark_as_started("report")
    backend.store_result("report", {"rows": 5}, "PROGRESS")
    backend.mark_as_done("report", 1)
    backend.mark_as_started("report")
    assert backend.get_task_meta("report", cache=False)["result"] == 1


def test_the_end_of_a_job_wakes_a_waiting_caller(app_with, tmp_path):
    app = app_with(tmp_path / "jobs.db")
    result = app.send_task("mail")
    with closing(TaskStore.of(app).watch_results()) as watch:
        watch.sleep(0, 86_400)  # This returns once the store listens.
        jobs_of(app).cancel(result.id)
        watch.sleep(0, 86_400)
    assert result.ready()


@pytest.mark.parametrize("part", ["broker", "result_backend"])
def test_a_global_keyprefix_is_refused(part, tmp_path):
    app = Celery("staging", set_as_current=False)
    use_holon(app, store=tmp_path / "jobs.db")
    app.conf[f"{part}_transport_options"] = {"global_keyprefix": "staging"}
    with pytest.raises(ConfigError, match="give each its own store"):
        app.send_task("report")
