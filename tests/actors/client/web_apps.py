"""A Django view, a FastAPI route and a Celery task, which call a key through global clients.

Each adds the id of its process to the key "ada", and returns how many entries that has then.
"""

import os
import signal
from contextlib import asynccontextmanager

from holon_actors import ClusterClient, blocking
from tests.actors.client.log import Log
from tests.actors.kit import PATIENT

keys = ClusterClient(os.environ["SEED"], **PATIENT)
blocking_keys = blocking.ClusterClient(os.environ["SEED"], **PATIENT)
urlpatterns = []


def add():
    return blocking_keys.ref(Log, "ada").ask(Log.add(os.getpid()))


async def add_async():
    return await keys.ref(Log, "ada").ask(Log.add(os.getpid()))


def make_django():
    from django.conf import settings
    from django.core.wsgi import get_wsgi_application
    from django.http import HttpResponse
    from django.urls import path

    async def async_view(request):  # Django runs this with `async_to_sync`.
        return HttpResponse(await add_async())

    settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], DEBUG_PROPAGATE_EXCEPTIONS=True)
    urlpatterns.append(path("sync", lambda request: HttpResponse(add())))
    urlpatterns.append(path("async", async_view))
    if os.environ.get("CALLS_AT_IMPORT"):
        blocking_keys.ref(Log, "settings").ask(Log.read())
    return get_wsgi_application()


def make_fastapi():
    from fastapi import FastAPI

    @asynccontextmanager
    async def lifespan(app):
        async with keys:
            yield
            keys.ref(Log, "farewells").tell(Log.add(os.getpid()))

    app = FastAPI(lifespan=lifespan)
    app.get("/sync")(add)
    app.get("/async")(add_async)
    return app


def make_celery():
    from celery import Celery, signals

    directory = os.environ["BROKER_DIRECTORY"]
    app = Celery(broker="filesystem://")
    app.conf.broker_transport_options = dict.fromkeys(
        ["data_folder_in", "data_folder_out", "control_folder"], directory
    ) | {"polling_interval": 0.05}
    app.task(name="add")(add)
    signals.worker_process_shutdown.connect(_outlast_last_signal)
    return app


def _outlast_last_signal(**_):
    """Let an exiting child free the lock of the pool's results, and then end by itself.

    `Worker._do_exit` of billiard blocks the parent's SIGTERM for that, but only in the main thread.
    So in a child with any other thread, the signal may arrive under the lock, and the pool hangs.
    """
    signal.signal(signal.SIGTERM, signal.SIG_IGN)


def main():
    """Queue some tasks, and run Celery's own worker, which forks a child for every two."""
    app = make_celery()
    for _ in range(6):
        app.send_task("add")
    options = ["--concurrency=2", "--max-tasks-per-child=2", "--prefetch-multiplier=8"]
    app.worker_main(["worker", *options, "--without-mingle", "--without-gossip"])
