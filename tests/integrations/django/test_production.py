"""A project on gunicorn and PostgreSQL, under load and with processes that are killed."""

import itertools
import socket
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress

import httpx
import psutil
import pytest

from holon_actors import blocking
from tests.integrations.django.kit import Project
from tests.support.soak import SOAK

pytestmark = [
    pytest.mark.services("postgres"),
    pytest.mark.timeout(7_200 if SOAK else 300),
    pytest.mark.matrix,
]


@pytest.fixture
def project(postgres_url):
    project = Project.ledger(postgres_url)
    project.run("manage.py", "migrate", "--run-syncdb")
    return project


@pytest.fixture
def store(postgres_url):
    with blocking.DurableEngine(postgres_url) as client:
        yield client


@contextmanager
def gunicorn(project, *options):
    """Yield its main process, and a client."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = ["-m", "gunicorn", f"--bind=fd://{listener.fileno()}", "--no-control-socket"]
        command += [*options, "django.core.wsgi:get_wsgi_application()"]
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        with (
            project.running(*command, pass_fds=[listener.fileno()]) as process,
            httpx.Client(base_url=url, timeout=60, headers={"Connection": "close"}) as client,
        ):
            yield psutil.Process(process.pid), client


@contextmanager
def worker(project, *options):
    with project.running("manage.py", "holon_worker", *options, stdout=subprocess.PIPE) as process:
        assert "runs" in process.stdout.readline()
        yield


@pytest.mark.full
@pytest.mark.parametrize("kind", ["sync", "gevent"])
def test_views_use_jobs_and_the_orm_side_by_side(kind, project, store):
    with (
        gunicorn(project, "--worker-class", kind) as (_, client),
        worker(project),
        ThreadPoolExecutor(6) as pool,
    ):
        paths = [f"/{view}/{cents}" for cents in range(6) for view in ("quote", "order")]
        texts = [each.raise_for_status().text for each in pool.map(client.get, paths)]
    assert "".join(texts) == "012345"
    assert store.count(flow="book") == 4


@pytest.mark.parametrize("option", ["--preload", "--worker-class=gevent"])
def test_preforked_views_send_to_a_stored_actor_and_ask_it(option, project):
    with (
        gunicorn(project, option, "--workers=2") as (_, client),
        worker(project),
        ThreadPoolExecutor(4) as pool,
    ):
        responses = list(pool.map(client.get, [f"/sign/{guest}" for guest in range(12)]))
    books = [response.raise_for_status().text.split(",") for response in responses]
    assert all(f"{guest} came" in lines for guest, lines in enumerate(books))
    assert max(map(len, books)) == 24


@contextmanager
def customers(client):
    """Place orders during the block. Yields the amounts of those that were confirmed."""
    amounts, confirmed, stop = itertools.count(1), [], threading.Event()

    def order():
        while not stop.is_set():
            with suppress(httpx.TransportError):
                client.get(f"/order/{(cents := next(amounts))}?work=0.03").raise_for_status()
                confirmed.append(cents)

    with ThreadPoolExecutor(3) as pool:
        running = [pool.submit(order) for _ in range(3)]
        try:
            yield confirmed
        finally:
            stop.set()
    for each in running:
        each.result()


def test_orders_jobs_and_sums_agree_although_processes_are_killed(
    project, store, postgres, postgres_url
):
    def kill_workers(times):
        for _ in range(times):
            with worker(project, "--lease", "1s"):
                time.sleep(1)  # the rate of the faults, which decides nothing

    with gunicorn(project, "--workers=3", "--preload") as (web, client):
        client.get("/order/0")
        with customers(client) as confirmed, ThreadPoolExecutor(2) as pool:
            killers = [pool.submit(kill_workers, 30 if SOAK else 2) for _ in range(2)]
            while wait(killers, timeout=1).not_done:
                with suppress(psutil.NoSuchProcess, IndexError):
                    web.children()[0].kill()
            for each in killers:
                each.result()

    found = store.jobs(10**7)
    with worker(project):
        for job in found:
            store.job(job.id).result()
    orders = postgres.sql("select id, cents, booked_cents from ledger_order", postgres_url)
    details = [store.describe(job.id) for job in found]
    assert sorted(each.input for each in details) == sorted(order for order, _, _ in orders)
    assert all(cents % 3 and cents == booked for _, cents, booked in orders)
    assert set() < {each for each in confirmed if each % 3} <= {cents for _, cents, _ in orders}
    print(len(orders), "orders;", sum(each.steps[0].attempts > 1 for each in details), "ran again")  # noqa: T201


@pytest.mark.full
def test_a_burst_of_jobs_with_queries_needs_few_connections(project, store, postgres, postgres_url):
    burst = store.submit_many("count_connections", [0.1] * (10_000 if SOAK else 200))
    with worker(project):
        for job in burst:
            job.result()
    ((count, most),) = postgres.sql(
        "select count(*), max(text::int) from ledger_note", postgres_url
    )
    print(count, "jobs;", most, "connections")  # noqa: T201
    assert count >= len(burst)
    assert most <= 40  # 16 calls, the store, and those that are closing
