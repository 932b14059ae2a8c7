"""Processes of `celery worker`, as they are killed, deployed, and run beside Holon's worker."""

import os
import signal
from contextlib import suppress

import psutil
import pytest
from celery import chord
from celery.exceptions import TaskRevokedError, TimeLimitExceeded, WorkerLostError

from holon_actors.integrations.celery.task_store import TaskStore
from tests.integrations.celery.kit import WAIT_S, Shop, on_shops, wait_until

pytestmark = pytest.mark.system


def kill(worker):
    os.killpg(worker.pid, signal.SIGKILL)
    worker.wait()


def unfinished_jobs(shop):
    return [job for job in shop.jobs.jobs() if job.status not in ("done", "failed", "cancelled")]


@pytest.mark.matrix
@pytest.mark.parametrize(
    "pool",
    [
        "prefork",
        pytest.param("threads", marks=pytest.mark.full),
        "gevent",
        pytest.param("solo", marks=pytest.mark.full),
    ],
)
def test_a_shutdown_finishes_the_running_task_and_releases_the_others(shop, tmp_path, pool):
    worker = shop.start_celery_worker("--pool", pool)
    assert shop.task("retry", 1, countdown=0.01).delay().get(WAIT_S) == [1, "celery"]
    wait_until(lambda: shop.app.control.inspect(limit=1).stats())
    running = shop.task("wait_for", "go").delay()
    wait_until(lambda: shop.jobs.describe(running.id).steps)
    prefetched = shop.task("note", "prefetched").delay()
    if pool != "solo":  # That pool keeps no task while it is busy.
        shop.wait_for_job(prefetched.id, "running")

    worker.terminate()
    wait_until(lambda: "Warm shutdown" in shop.log.read_text())
    shop.wait_for_job(prefetched.id, "queued")
    (tmp_path / "go").touch()
    assert worker.wait(WAIT_S) == 0
    assert [job.id for job in unfinished_jobs(shop)] == [prefetched.id]
    assert running.successful()
    assert not shop.notes("prefetched")
    assert not TaskStore.of(shop.app).peers().leases
    assert "Traceback" not in shop.log.read_text()


@pytest.mark.full
def test_a_job_ends_when_celery_or_an_operator_kills_its_task(shop):
    shop.start_celery_worker()
    overdue = shop.task("hang").apply_async(time_limit=0.2)
    assert "TimeLimitExceeded" in shop.wait_for_job(overdue.id, "failed").info.error
    assert isinstance(overdue.result, TimeLimitExceeded)

    for terminate in (shop.app.control.terminate, shop.jobs.terminate):
        result = shop.start_hanging()
        process = psutil.Process(result.info["pid"])
        terminate(result.id)
        with pytest.raises(TaskRevokedError):
            result.get(WAIT_S)
        process.wait(WAIT_S)
    wait_until(lambda: not unfinished_jobs(shop))


@pytest.mark.matrix
@pytest.mark.parametrize(
    ("start_first", "start_second", "number"),
    [
        (Shop.start_celery_worker, Shop.start_worker, signal.SIGKILL),
        (Shop.start_worker, Shop.start_celery_worker, signal.SIGKILL),
        pytest.param(
            Shop.start_celery_worker,
            Shop.start_celery_worker,
            signal.SIGQUIT,
            marks=pytest.mark.full,
        ),
    ],
)
def test_each_kind_of_worker_continues_what_another_has_begun(
    shop, start_first, start_second, number
):
    first = start_first(shop, "--concurrency", "2")
    shop.task("hourly").delay().get(WAIT_S)
    held_back = shop.task("hourly").delay()
    early = shop.start_hanging()
    retrying = shop.task("retry", 1, countdown=3).delay()
    late = shop.start_hanging("hang_late")
    first.send_signal(number)
    first.wait(WAIT_S)
    start_second(shop)

    assert late.get(WAIT_S) == "redelivered"
    assert retrying.get(WAIT_S) == [1, "celery"]
    assert held_back.get(WAIT_S)
    with pytest.raises(WorkerLostError):
        early.get(WAIT_S)
    wait_until(lambda: not unfinished_jobs(shop))
    assert len(shop.notes(f"errback {early.id}")) == 1


@on_shops("django-postgres")
@pytest.mark.parametrize(
    "start_peer",
    [Shop.start_celery_worker, pytest.param(Shop.start_worker, marks=pytest.mark.full)],
)
def test_chains_chords_and_retries_finish_through_faults(shop, start_peer, request):
    results = []

    def publish_and_wait_for_progress():
        progress = len(shop.notes("incremented"))
        first_tasks = [shop.task("increment", number).set(countdown=0.05) for number in range(8)]
        chains = [first | shop.task("increment") for first in first_tasks]
        results.append(chord(chains, shop.task("total"), app=shop.app).delay())
        wait_until(lambda: len(shop.notes("incremented")) > progress)

    worker = shop.start_celery_worker("-c", "2", worker_lost_wait=0.1)
    publish_and_wait_for_progress()
    with suppress(ProcessLookupError):
        os.kill(int(shop.notes("incremented")[-1].split()[-1]), signal.SIGKILL)
    results[0].get(WAIT_S)
    publish_and_wait_for_progress()
    kill(worker)

    worker = shop.start_celery_worker("-c", "2", "--max-tasks-per-child", "5")
    start_peer(shop)
    wait_until(lambda: len(shop.notes("worker_ready")) == 3)
    if shop.store.startswith("postgres"):
        publish_and_wait_for_progress()
        request.getfixturevalue("postgres").restart()
    publish_and_wait_for_progress()
    worker.terminate()

    assert [result.get(WAIT_S) for result in results] == [sum(range(2, 10))] * len(results)
    assert worker.wait(WAIT_S) == 0
    wait_until(lambda: not unfinished_jobs(shop))
    assert shop.jobs.count(status="failed") == 0
    assert shop.jobs.count(flow="shop.tasks.total") == len(results)


@on_shops("postgres", among=["postgres"])
def test_an_outage_stops_no_running_task(shop, postgres, tmp_path):
    shop.start_celery_worker()
    results = [shop.task("wait_for", name).delay() for name in ("go", "notes")]
    wait_until(lambda: shop.notes("waiting for go"))
    postgres.stop()
    wait_until(lambda: "is unavailable" in shop.log.read_text())
    (tmp_path / "go").touch()
    postgres.start()
    for result in results:
        shop.wait_for_job(result.id, "done")
    assert shop.notes("waiting") == ["waiting for go", "waiting for notes"]


@on_shops("django-sqlite", among=["django-sqlite", "django-postgres"])
def test_without_transactional_a_rollback_keeps_the_task(shop):
    shop.variables["SHOP_PUBLISHES_AT_ONCE"] = "1"
    shop.start_celery_worker()
    shop.task("check_out").delay().get(WAIT_S)
    assert shop.app.AsyncResult("rolled-back").get(WAIT_S) == "lost"


@on_shops("django-sqlite", among=["django-sqlite"])
def test_a_command_that_does_not_set_django_up_finds_its_store(shop):
    shop.task("echo", 1).delay()
    assert "Purged 1 message" in shop.project().run(
        "-m", "celery", "-A", "shop.celery", "purge", "-f"
    )


@on_shops(among=["postgres"])
def test_a_worker_that_has_lost_its_lease_drops_its_prefetched_tasks(shop, tmp_path):
    shop.variables["HOLON_LEASE"] = "3s"
    frozen = shop.start_celery_worker()
    shop.task("wait_for", "go").delay()
    wait_until(lambda: shop.notes("waiting"))
    prefetched = shop.task("note", "prefetched").delay()
    shop.wait_for_job(prefetched.id, "running")
    frozen.send_signal(signal.SIGSTOP)
    (tmp_path / "go").touch()
    other = shop.start_celery_worker()
    prefetched.get(WAIT_S)
    other.terminate()
    other.wait(WAIT_S)

    frozen.send_signal(signal.SIGCONT)
    assert shop.task("echo", 1).delay().get(WAIT_S) == 1
    assert shop.notes("prefetched") == ["prefetched"]
    assert len(shop.notes("waiting")) == 1


def test_a_new_process_inherits_no_lock_of_the_thread_of_the_store(shop):
    shop.start_celery_worker("--without-mingle")
    shop.start_hanging()
    shop.app.control.broadcast("grow_while_the_codec_is_locked")
    shop.task("note_with_the_codec_locked", "from the new process").delay()
    wait_until(lambda: shop.notes("from the new process"))


@pytest.mark.full
def test_a_worker_continues_after_it_has_dropped_hundreds_of_tasks(shop, tmp_path):
    shop.start_celery_worker("-Q", "celery,bulk", "-l", "info", worker_prefetch_multiplier=1_000)
    shop.task("wait_for", "go").delay()
    wait_until(lambda: shop.notes("waiting"))
    for _ in range(600):
        shop.task("note", "dropped").apply_async(queue="bulk")
    wait_until(lambda: shop.log.read_text().count("] received") == 601)
    shop.app.control.cancel_consumer("bulk")
    wait_until(lambda: shop.jobs.count(status="queued") == 600)
    (tmp_path / "go").touch()
    assert shop.task("echo", 1).delay().get(WAIT_S) == 1
    assert not shop.notes("dropped")


@pytest.mark.full
def test_without_prefetch_the_autoscaler_still_grows_the_pool(shop):
    shop.start_celery_worker("--autoscale", "2,1", worker_disable_prefetch=True)
    for _ in range(3):
        shop.task("wait_for", "go").delay()
    wait_until(lambda: len(shop.notes("waiting")) == 2)
    assert shop.jobs.count(status="queued") == 1


@pytest.mark.full
@pytest.mark.parametrize("pool", ["gevent", "eventlet"])
def test_a_green_task_does_not_see_the_event_loop_of_the_store(shop, pool):
    shop.start_celery_worker("--pool", pool)
    assert shop.task("run_event_loop").delay().get(WAIT_S) == "has run"
