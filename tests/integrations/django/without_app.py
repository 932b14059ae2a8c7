"""A program that uses Django's ORM on plain engines: `without_app.py SCENARIO`, with a PostgreSQL
database in the settings of `DJANGO_SETTINGS_MODULE`.
"""

import asyncio
import sys
import threading
from dataclasses import dataclass

import django
from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django.core.exceptions import ValidationError
from django.db import connection, connections, transaction

from holon_actors import Engine, flow, flows
from holon_actors.durable import DurableEngine, Entity
from holon_actors.testing import Simulation, TestEngine
from tests.support.waiting import until


@dataclass
class Visits:
    count: int = 0


def select(expression):
    with django.db.connection.cursor() as cursor:
        cursor.execute(f"select {expression}")
        return cursor.fetchone()[0]


@flow
def backend(_: object = None) -> int:
    return select("pg_backend_pid()")


@flow
def used_connection(_: object = None) -> object:
    backend()
    return connections["default"]


def count_others():
    return select("count(*) - 1 from pg_stat_activity where datname = current_database()")


async def connections_close_after_each_call():
    async def first(_):
        return None

    def items():
        yield used_connection()

    async with Engine() as engine:
        in_stage = first | used_connection.with_meta(isolation="thread")
        used = [await engine.execute(each) for each in (used_connection, in_stage)]
        used += [each async for each in engine.stream(flow(items))]
    assert [(each.connection, len(each.queries_log)) for each in used] == [(None, 0)] * 3


async def a_persistent_connection_is_kept_until_its_health_check_fails():
    connections.settings["default"].update(CONN_MAX_AGE=None, CONN_HEALTH_CHECKS=True)
    async with DurableEngine(":memory:", [backend], max_concurrency=1) as engine:
        first = await engine.execute(backend)
        assert await engine.execute(backend) == first
        assert await asyncio.to_thread(select, f"pg_terminate_backend({first}, 30000)")
        assert await engine.execute(backend) != first


async def a_fallback_gets_a_new_connection_and_a_stage_keeps_its_cursor():
    def lose(_):
        return select("pg_terminate_backend(pg_backend_pid())")

    def rows(_):
        with connection.chunked_cursor() as cursor:
            cursor.execute("select generate_series(1, 3)")
            yield from iter(cursor.fetchone, None)

    async with Engine() as engine:
        pids = await engine.execute(flows.fallback(lose, backend) | rows | backend.map())
    assert pids == pids[:1] * 3


async def each_async_call_has_a_thread_whose_connections_close():
    connections.settings["default"].update(CONN_MAX_AGE=None)
    together = threading.Barrier(3, timeout=30)
    used = []

    async def meet(_=None):
        await sync_to_async(together.wait)()
        used.append(await sync_to_async(used_connection)())

    class Guest(Entity[Visits]):
        async def receive(self, message, sender):
            await meet()

    async with (
        ThreadSensitiveContext(),  # as in an async view
        Engine() as engine,
        DurableEngine(":memory:", [meet], entities=[Guest]) as jobs,
    ):
        ask = jobs.ref(Guest, "ada").ask(1, timeout=30)
        await asyncio.gather(engine.execute(flow(meet)), jobs.execute("meet"), ask)
    assert [each.connection for each in used] == [None] * 3


async def a_cancelled_call_closes_its_connection_when_its_thread_is_free():
    may_end = threading.Event()
    used = []

    def block():
        used.append(used_connection())
        may_end.wait(30)

    async def call():
        await sync_to_async(block)()

    async with Engine(max_concurrency=1) as engine:
        execution = engine.submit(flow(call))
        await until(lambda: used)
        execution.cancel()
        await engine.execute(backend)
        assert used[0].connection is not None
        may_end.set()
        await until(lambda: used[0].connection is None)


async def a_worker_process_has_the_models_and_the_database_of_the_engine():
    @flow(isolation="process")
    def look() -> list:
        from django.contrib.contenttypes.models import ContentType

        return [ContentType._meta.label, select("current_database()"), backend()]

    connections.settings["default"]["NAME"] = "postgres"  # as Django's test runner does
    async with Engine() as engine:
        first, second = await engine.execute(look), await engine.execute(look)
    assert first[:2] == ["contenttypes.ContentType", "postgres"]
    assert first[2] != second[2]


async def a_burst_of_jobs_needs_few_connections():
    def hold(_: int) -> int:
        select("pg_sleep(0.02)")
        return count_others()

    async with DurableEngine(":memory:", [hold]) as engine:
        assert engine.max_concurrency == 16
        assert max(await asyncio.gather(*(engine.execute("hold", at) for at in range(120)))) < 50
    assert DurableEngine(":memory:", max_concurrency=200).max_concurrency == 200


def no_connection_closes_inside_atomic():
    with transaction.atomic(), TestEngine([backend]) as engine:
        assert engine.execute(backend) == engine.execute(backend) == backend()


def a_simulated_job_gets_the_messages_of_a_validation_error():
    from django.contrib.contenttypes.models import ContentType

    with connection.schema_editor() as editor:
        editor.create_model(ContentType)
    ContentType.objects.create(app_label="shop", model="order")

    def clean(model):
        ContentType(app_label="shop", model=model).full_clean()

    @flow(durable=True)
    async def problems(model: str) -> dict:
        try:
            return await flows.step(clean, model)
        except ValidationError as error:
            return error.message_dict

    async def scenario(sim):
        async with DurableEngine(sim.store(), [problems]) as engine:
            for model in ("order", "", "long" * 30):
                expected = await problems(model)
                assert expected
                assert await engine.execute(problems, model) == expected

    Simulation(seed=1).run(scenario)


if __name__ == "__main__":
    django.setup()
    if (running := globals()[sys.argv[1]]()) is not None:
        asyncio.run(running)
