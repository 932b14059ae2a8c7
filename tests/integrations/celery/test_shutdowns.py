"""Each pool of `celery worker` through each kind of shutdown, on each minor version of Celery.

A `Delivery` depends on the order in which Celery calls a request's methods, which no check of names
can show. `.ci/run full system` installs the older versions.
"""

import os
import signal
from itertools import product
from pathlib import Path

import pytest

from holon_actors.integrations.celery.task_store import TaskStore
from tests.integrations.celery.kit import WAIT_S, wait_until

pytestmark = pytest.mark.system

OLDER_VERSIONS = Path(__file__).parents[3] / ".venv-celery"
VERSIONS = ("newest", "5.6", "5.5")
POOLS = ("prefork", "threads", "solo", "gevent", "eventlet")
SHUTDOWNS = {
    "warm": (signal.SIGTERM, "Warm shutdown"),
    "soft": (signal.SIGQUIT, "Soft Shutdown"),
    "cold": (signal.SIGQUIT, "will terminate all running tasks"),
}


def table():
    rows = []
    for version, pool, shutdown in product(VERSIONS, POOLS, SHUTDOWNS):
        marks = [] if (version, pool) == ("newest", "prefork") else [pytest.mark.full]
        rows.append(pytest.param(version, pool, shutdown, marks=marks))
    return rows


def use_celery(shop, version):
    if version == "newest":
        return
    directory = OLDER_VERSIONS / version
    if not directory.exists():
        report = pytest.fail if os.environ.get("HOLON_REQUIRE_SERVICES") else pytest.skip
        report(f"Celery {version} is not installed in {directory}")
    shop.variables["PYTHONPATH"] = str(directory)


def start_task(shop, name, *args):
    result = shop.task(name, *args).delay()
    wait_until(lambda: shop.jobs.describe(result.id).steps and shop.notes("waiting"))
    return result


def start_shutdown(shop, worker, shutdown):
    number, announcement = SHUTDOWNS[shutdown]
    worker.send_signal(number)
    wait_until(lambda: announcement in shop.log.read_text())


def status_after(pool, shutdown):
    """Return the status in which the job of the running task is left."""
    if shutdown == "warm" or pool == "threads":  # Celery cannot kill a thread.
        return "done"
    if pool == "solo":  # Celery raises NotImplementedError within the task.
        return "failed"
    return "done" if shutdown == "soft" else "queued"


@pytest.mark.parametrize(("version", "pool", "shutdown"), table())
def test_a_shutdown_keeps_what_has_finished_and_releases_the_rest(
    shop, tmp_path, version, pool, shutdown
):
    use_celery(shop, version)
    worker = shop.start_celery_worker(
        *("--pool", pool, "--without-mingle"),
        task_acks_late=True,
        task_ignore_result=True,  # So only its job shows that a task has finished.
        worker_soft_shutdown_timeout=2 if shutdown == "soft" else 0,
    )
    running = start_task(shop, "wait_for", "go")
    waiting = shop.task("note", "second task").delay()
    if pool != "solo":
        shop.wait_for_job(waiting.id, "running")

    status = status_after(pool, shutdown)
    start_shutdown(shop, worker, shutdown)
    if status == "done":
        (tmp_path / "go").touch()
    shop.wait_for_job(running.id, status)
    if status == "failed" and version != "newest":
        worker.terminate()  # These versions forget the shutdown after that error.
    worker.wait(WAIT_S)

    assert len(shop.notes("waiting")) == 1
    assert bool(shop.notes("returned")) == (status == "done")
    second_job = shop.jobs.describe(waiting.id)
    assert (second_job.info.status, len(shop.notes("second"))) in (("queued", 0), ("done", 1))
    assert not second_job.steps
    assert not TaskStore.of(shop.app).peers().leases


@pytest.mark.full
@pytest.mark.parametrize("version", VERSIONS)
def test_a_task_that_fails_in_a_soft_shutdown_keeps_its_error(shop, tmp_path, version):
    use_celery(shop, version)
    worker = shop.start_celery_worker(worker_soft_shutdown_timeout=4)
    result = start_task(shop, "fail_after", "go")
    start_shutdown(shop, worker, "soft")
    (tmp_path / "go").touch()
    worker.wait(WAIT_S)
    assert "no stock" in shop.jobs.describe(result.id).info.error
    assert (result.state, repr(result.result)) == ("FAILURE", "ValueError('no stock')")
