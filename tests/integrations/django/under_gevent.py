"""Run as `under_gevent.py early|late STORE`: uses the blocking API under gevent's patches.

"late" patches after Holon is imported, as `gunicorn --preload` does.
"""

# ruff: noqa: E402
import sys

import gevent
from gevent import monkey

if sys.argv[1] == "early":
    monkey.patch_all()

import asyncio
import os
import sqlite3
import subprocess
import threading
from dataclasses import dataclass

import django
from django.conf import settings

from holon_actors import Actor, blocking, flow, message
from holon_actors.blocking._loop import Loop
from holon_actors.distributed import Worker
from holon_actors.durable import Entity
from holon_actors.mesh import MeshNode, StaticDiscovery

settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
)
STORE = sys.argv[2]
client = blocking.DurableEngine(STORE)
if sys.argv[1] == "late":
    for name in blocking.__all__:
        getattr(blocking, name)
    monkey.patch_all(ssl=False)

django.setup()
from django.db import connection

released = threading.Event()


@flow
def query(number: int) -> int:
    with connection.cursor() as cursor:
        return cursor.execute("select 2 * %s", [number]).fetchone()[0]


@flow
def wait() -> bool:
    return released.wait(30)


class Echo(Actor):
    def receive(self, message, sender):
        return message


@message
class Add:
    amount: int


@dataclass
class Total:
    value: int = 0


class Counter(Entity[Total]):
    def receive(self, message: Add, sender: object) -> int:
        self.state.value += message.amount
        return self.state.value


def in_many_greenlets(call) -> None:
    calls = [gevent.spawn(lambda n: (call(n), query(n)), n) for n in range(20)]
    assert [each.get() for each in calls] == [(2 * n, 2 * n) for n in range(20)]


def use_jobs_and_entities() -> None:
    with blocking.DurableEngine(STORE, [query, wait], entities=[Counter]) as engine:
        in_many_greenlets(lambda n: client.execute(query, n))
        in_many_greenlets(lambda n: engine.ref(Counter, str(n)).ask(Add(2 * n)))
        job = client.submit(wait)
        gevent.spawn(released.set)
        assert job.result()


def use_the_other_clients() -> None:
    with blocking.Engine(isolation="thread") as engine:
        in_many_greenlets(lambda n: engine.execute(query, n))
    with blocking.ActorSystem() as system:
        echo = system.spawn(Echo)
        in_many_greenlets(lambda n: echo.ask(2 * n))
    servers = Loop("servers")
    worker = servers.call(Worker, flows=[query], bind="tcp://127.0.0.1:0")
    servers.run(worker.start())
    with blocking.Coordinator([worker.endpoint]) as coordinator:
        in_many_greenlets(lambda n: sum(coordinator.map(query, [n, 0])))
    servers.run(worker.stop())
    node = servers.call(MeshNode, "node", port=0)
    servers.run(node.start())
    servers.run(node.register("query", query))
    with blocking.Router(discovery=StaticDiscovery([node.endpoint])) as router:
        in_many_greenlets(lambda n: router.call("query", n))
    servers.run(node.stop())
    servers.close()


def switch_within_a_task() -> None:
    first, second = Loop("first"), Loop("second")

    async def wait_for_the_second_loop() -> bool:
        task = asyncio.current_task()
        gevent.spawn(lambda: second.run(asyncio.sleep(0))).get(timeout=30)
        return asyncio.current_task() is task

    assert first.run(wait_for_the_second_loop())
    first.close()
    second.close()


def wait_for_a_locked_file() -> None:
    other = sqlite3.connect(STORE, isolation_level=None)
    other.execute("begin immediate")
    gevent.spawn_later(0.1, other.close)
    client.submit("late")


def fork() -> None:
    submits = [gevent.spawn(client.submit, "forked") for _ in range(20)]
    subprocess.run(["true"], check=True)
    gevent.joinall(submits, raise_error=True)
    pid = os.fork()
    for _ in range(20):
        client.submit("forked")
    if pid == 0:
        os._exit(0)
    assert os.waitpid(pid, 0)[1] == 0
    assert client.count(flow="forked") == 60


switch_within_a_task()
use_jobs_and_entities()
fork()
if STORE.endswith(".db"):
    wait_for_a_locked_file()
    use_the_other_clients()
