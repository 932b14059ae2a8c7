"""The resources of an engine and of its worker processes."""

from __future__ import annotations

import asyncio
import os
import threading
from contextlib import aclosing

import pytest

from holon_actors import Engine, ResourceError, blocking, flow, needs, resource
from holon_actors.runtime import WorkerCrashed
from tests.runtime.sample_stages import journaled, pids_in, wait_for

system = pytest.mark.system
ISOLATIONS = ["inline", "loop", "thread", pytest.param("process", marks=system)]


def user_of(needed, isolation="auto", name="search"):
    return flow(lambda *, value=needs(needed): value, name=name, isolation=isolation)


async def test_a_resource_is_opened_once_for_all_who_wait_and_does_not_block_the_loop(until):
    opened, loaded = [], threading.Event()

    @resource
    def model():
        opened.append(True)
        loaded.wait(60)
        return object()

    async def search_async(model=needs(model)):
        return model

    users = [user_of(model), user_of(model, "inline"), flow(search_async)] * 3
    async with Engine(max_concurrency=16) as engine:
        executions = [engine.submit(each, None) for each in users]
        await until(lambda: opened)
        assert await engine.execute(flow(abs), -1) == 1
        loaded.set()
        assert len(set(await asyncio.gather(*executions))) == 1
    assert opened == [True]


@pytest.mark.parametrize("isolation", ISOLATIONS)
async def test_a_resource_is_opened_where_its_flow_runs_and_closed_at_shutdown(isolation, tmp_path):
    journal = tmp_path / "journal"
    search = user_of(journaled(journal), isolation)
    async with Engine() as engine:
        (pid,) = {await engine.execute(search, None) for _ in range(3)}
        assert (pids_in(journal, "open"), pids_in(journal, "close")) == ([pid], [])
    assert pids_in(journal, "close") == [pid]
    assert (pid != os.getpid()) == (isolation == "process")


@pytest.mark.parametrize("isolation", ISOLATIONS)
async def test_a_sync_flow_can_need_an_async_resource_of_the_engine(isolation, tmp_path):
    @resource
    async def client():
        async with asyncio.TaskGroup():  # which has to end in the task that it began in
            yield "client"
        (tmp_path / "closed").touch()

    async with Engine() as engine:
        assert await engine.execute(user_of(client, isolation), None) == "client"
    assert (tmp_path / "closed").exists()


@pytest.mark.matrix
@system
@pytest.mark.parametrize("is_stage", [False, True], ids=["whole", "stage"])
async def test_a_process_goes_on_loading_its_model_when_callers_give_up(is_stage, tmp_path, until):
    journal, loaded = tmp_path / "journal", tmp_path / "loaded"
    weights = journaled(journal)

    @resource
    def model(pid=needs(weights)):
        wait_for(loaded.exists)
        return pid

    search = user_of(model, "process")
    search = flow(bool) | search if is_stage else search
    async with Engine(max_concurrency=1) as engine:
        for _ in range(3):
            execution = engine.submit(search, None)
            await until(lambda: engine.stats().running and pids_in(journal, "open"))
            execution.cancel()
            await until(lambda: not engine.stats().leases)
        assert await engine.execute(flow(abs, isolation="process"), -1) == 1
        loaded.touch()
        assert [await engine.execute(search, None)] == pids_in(journal, "open")


@system
async def test_a_shutdown_ends_a_process_that_is_still_loading(tmp_path, until):
    journal, loading = tmp_path / "journal", tmp_path / "loading"
    weights = journaled(journal)
    model = resource(lambda _=needs(weights): loading.touch() or wait_for(lambda: False))
    async with Engine(kill_grace=60) as engine:
        execution = engine.submit(user_of(model, "process"), None)
        await until(loading.exists)  # so the weights have reached their `yield`
        execution.cancel()
    assert pids_in(journal, "close") == pids_in(journal, "open")


@system
async def test_a_process_that_dies_while_it_loads_fails_its_callers():
    search = user_of(resource(lambda: os._exit(9)), "process")
    async with Engine() as engine:
        with pytest.raises(WorkerCrashed, match="search"):
            await engine.prepare(search)
        with pytest.raises(WorkerCrashed, match="search"):
            await engine.execute(search, None)


def test_an_engine_for_sync_code_prepares_flows_and_ends_even_if_a_resource_fails_to_close():
    log = []

    @resource
    def index():
        yield log.append("open")
        raise OSError("disk full")

    engine = blocking.Engine()
    engine.prepare(user_of(index))
    assert log == ["open"]
    with pytest.raises(ResourceError, match="disk full"):
        engine.shutdown()
    assert engine.shutdown().state == "closed"


async def test_each_engine_has_its_own_instance():
    search = user_of(resource(object))
    async with Engine() as one, Engine() as other:
        assert await one.execute(search, None) is not await other.execute(search, None)


async def test_resources_close_in_reverse_order_after_the_last_call():
    log, finish = [], asyncio.Event()

    def named(name):
        def generator():
            yield
            log.append(name)

        return resource(generator)

    first, second = named("first"), named("second")

    @flow
    async def slow(a=needs(first), b=needs(second)):
        await finish.wait()
        log.append("call")

    async with Engine() as engine:
        engine.submit(slow, None)
        asyncio.get_running_loop().call_soon(finish.set)
    assert log == ["call", "second", "first"]


@pytest.mark.parametrize("isolation", ISOLATIONS)
async def test_a_resource_that_failed_to_open_is_tried_again_by_the_next_call(isolation, tmp_path):
    @resource
    def model():
        return (tmp_path / "weights").read_text()

    search = user_of(model, isolation)
    async with Engine() as engine:
        for error in await asyncio.gather(
            engine.submit(search, None), engine.submit(search, None), return_exceptions=True
        ):
            assert (type(error), error.flow, error.resource) == (ResourceError, "search", "model")
            assert isinstance(error.__cause__, FileNotFoundError)
        (tmp_path / "weights").write_text("loaded")
        assert await engine.execute(search, None) == "loaded"


@pytest.mark.parametrize("isolation", ["thread", pytest.param("process", marks=system)])
async def test_a_failure_to_close_is_raised_by_the_shutdown_after_all_has_closed(
    isolation, tmp_path
):
    sound = journaled(tmp_path / "journal")

    @resource
    def index(_=needs(sound)):
        yield
        raise OSError("disk full")

    engine = Engine()
    await engine.start()
    await engine.execute(user_of(index, isolation), None)
    with pytest.raises(ResourceError, match="'index': it failed to close: OSError: disk full"):
        await engine.shutdown()
    assert engine.state == "closed"
    assert len(pids_in(tmp_path / "journal", "close")) == 1


@pytest.mark.parametrize("isolation", ISOLATIONS)
async def test_a_failed_commit_fails_its_call(isolation):
    @resource(scope="call")
    def transaction():
        yield
        raise OSError("commit failed")

    async with Engine() as engine:
        with pytest.raises(ResourceError, match="commit failed"):
            await engine.execute(user_of(transaction, isolation), None)


async def test_a_resource_of_a_call_opens_and_closes_in_the_thread_of_its_function():
    threads = []

    @resource(scope="call")
    def connection():
        threads.append(threading.get_ident())
        yield
        threads.append(threading.get_ident())

    query = flow(lambda _=needs(connection): threads.append(threading.get_ident()))
    async with Engine() as engine:
        await engine.execute(query, None)
    assert threads == [threads[0]] * 3 != [threading.get_ident()] * 3


async def test_a_stream_that_is_left_early_closes_the_resource_of_its_call(tmp_path):
    journal = tmp_path / "journal"
    cursor = journaled(journal, scope="call")

    @flow
    def rows(_=needs(cursor)):
        yield from range(10**9)

    async with Engine() as engine, aclosing(engine.stream(rows, None)) as items:
        assert await anext(items) == 0
        assert not pids_in(journal, "close")
    assert pids_in(journal, "close") == [os.getpid()]


@pytest.mark.parametrize("isolation", ISOLATIONS)
async def test_an_override_holds_within_its_block_in_every_isolation(isolation):
    model = resource(lambda: "real")
    search = user_of(model, isolation)
    async with Engine() as engine:
        with model.override("fake"):
            assert await engine.execute(search, None) == "fake"
        assert await engine.execute(search, None) == "real"
        with model.override("other"):
            assert await engine.execute(search, None) == "other"


@system
async def test_an_override_that_cannot_be_pickled_fails_only_the_flows_that_need_it():
    model = resource(lambda: "real")
    async with Engine(isolation="process") as engine:
        with model.override(threading.Lock()):
            assert await engine.execute(flow(abs), -1) == 1
            with pytest.raises(ResourceError, match="override cannot be sent"):
                await engine.execute(user_of(model), None)
