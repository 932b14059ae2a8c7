"""Holon's workers, as they are killed, stopped and run side by side."""

import subprocess

import pytest
from celery.exceptions import WorkerLostError

from holon_actors.integrations.celery.task_store import TaskStore
from tests.integrations.celery.kit import WAIT_S, Shop, on_shops, wait_until

pytestmark = pytest.mark.system


@on_shops("sqlite")
def test_after_a_kill_only_a_task_with_acks_late_runs_again(shop):
    worker = shop.start_worker("--concurrency", "2")
    early = shop.start_hanging()
    late = shop.start_hanging("hang_late")
    worker.kill()
    worker.wait()
    shop.start_worker()

    assert late.get(WAIT_S) == "redelivered"
    with pytest.raises(WorkerLostError):
        early.get(WAIT_S)
    shop.wait_for_job(early.id, "failed")
    hooks = ("errback", "task_failure", "on_failure")
    assert shop.notes(early.id) == [f"{hook} {early.id} WorkerLostError" for hook in hooks]


@on_shops()
def test_two_workers_fire_a_schedule_once_and_also_run_flows(shop):
    schedule = {"tick": {"task": "shop.tasks.note", "schedule": 0.2, "args": ["tick"]}}
    workers = [shop.start_worker(beat_schedule=schedule) for _ in range(2)]
    wait_until(lambda: shop.log.read_text().count("schedules: tick") == 2)
    ticks_before = len(shop.notes("tick"))
    wait_until(lambda: len(shop.notes("tick")) >= ticks_before + 4)
    assert shop.jobs.execute("double", 4) == 8

    for worker in workers:
        worker.terminate()
    assert [worker.wait(WAIT_S) for worker in workers] == [0, 0]
    assert len(shop.notes("tick")) <= shop.jobs.count(flow="celery.beat.tick")
    for name in ("worker_ready", "worker_process_shutdown", "worker_shutdown"):
        assert len(shop.notes(name)) == 2


@pytest.mark.full
def test_a_schedule_publishes_while_all_processes_are_busy(shop):
    schedule = {"tick": {"task": "unknown", "schedule": 0.2}}
    shop.start_worker(beat_schedule=schedule)
    shop.start_hanging()
    published_before = shop.jobs.count(flow="unknown")
    wait_until(lambda: shop.jobs.count(flow="unknown") >= published_before + 3)


@pytest.mark.parametrize(("options", "lease_s"), [([], 60), (["--import", "shop.tasks"], 10)])
@pytest.mark.full
def test_the_lease_is_long_unless_the_worker_has_flows(shop, options, lease_s):
    command = ["-m", "holon_actors", "worker", "--celery", "shop.celery:app", *options]
    store = TaskStore.of(shop.app)
    with shop.project(worker_pool="threads").running(*command):
        wait_until(lambda: store.peers().leases)
        assert [lease.lease_s for lease in store.peers().leases] == [lease_s]


@on_shops("django-postgres", among=["django-sqlite", "django-postgres"])
@pytest.mark.parametrize(
    "start", [pytest.param(Shop.start_worker, marks=pytest.mark.full), Shop.start_celery_worker]
)
def test_a_rollback_publishes_nothing_but_keeps_a_retry(shop, start):
    start(shop, task_queues={"celery": {}, "mail": {"routing_key": "mail"}})
    shop.task("note", "first use").apply_async(task_id="used-before").get(WAIT_S)
    shop.task("check_out").apply_async(queue="mail").get(WAIT_S)
    wait_until(lambda: len(shop.notes("commit")) == 2)
    assert shop.jobs.count(flow="shop.tasks.echo") == 0
    assert "warning:" not in shop.log.read_text()


def test_threads_run_a_backlog_by_priority_and_idle_settings_are_reported(shop):
    for priority in (1, 9, 5):
        shop.task("note", f"priority {priority}").apply_async(priority=priority)
    idle_settings = {"worker_send_task_events": True, "worker_task_log_format": "%(message)s"}
    worker = shop.start_worker("--log-format", "json", worker_pool="threads", **idle_settings)
    assert shop.task("surroundings").delay().get(WAIT_S)["pid"] == worker.pid
    assert shop.notes("priority") == ["priority 9", "priority 5", "priority 1"]
    for name in idle_settings:
        assert f"{name} has no effect" in shop.log.read_text()

    result = shop.task("warn", "low stock").delay()
    result.get(WAIT_S)
    assert f'"task": "shop.tasks.warn[{result.id}]"' in shop.log.read_text()


@pytest.mark.full
def test_a_task_waits_while_no_new_process_can_import_the_application(shop, tmp_path):
    shop.start_worker()
    hanging = shop.start_hanging()
    (tmp_path / "broken").touch()
    hanging.revoke(terminate=True)
    result = shop.task("echo", 1).delay()
    wait_until(lambda: f"{result.id}] waits for a process" in shop.log.read_text())
    (tmp_path / "broken").unlink()
    assert result.get(WAIT_S) == 1


@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("holon_actors worker --celery shop.missing:app", "No module named 'shop.missing'"),
        ("holon_actors worker --celery shop.tasks:double", "expected a Celery application"),
        ("holon_actors worker shop/tasks.py --queue mail", "--queue requires --celery"),
    ],
)
def test_a_wrong_command_names_its_fault(shop, command, error):
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with shop.project().running("-m", *command.split(), **pipes) as process:
        printed, _ = process.communicate(timeout=WAIT_S)
    assert process.returncode != 0
    assert error in printed


def test_celery_is_imported_only_when_it_is_used(shop):
    modules = "holon_actors.cli.commands.worker, holon_actors.integrations.celery"
    shop.project().run("-c", f"import sys, {modules}; assert 'celery' not in sys.modules")
