"""Blocking engines, and clients in threads, event loops and forked processes."""

from __future__ import annotations

import asyncio
import inspect
import pickle
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from holon_actors import HolonError, blocking, durable, flow, flows
from tests.support.loops import results_on_new_loops


@flow
def double(number: int) -> int:
    return 2 * number


@flow(durable=True)
async def approval() -> int:
    return await flows.step(double, await flows.wait_for_event("number", int))


def test_a_blocking_engine_has_the_methods_of_the_async_one():
    public = {name for name in dir(durable.DurableEngine) if not name.startswith("_")}
    assert public - set(dir(blocking.DurableEngine)) == {"start"}


def test_a_blocking_engine_runs_jobs_and_is_a_client_afterwards():
    schedule = durable.Schedule(double, every="365d", input=1)
    with blocking.DurableEngine(":memory:", [approval], [schedule]) as engine:
        assert engine.execute(double, 2, id="first") == 4
        job, other = engine.submit(approval), engine.submit("approval")
        with pytest.raises(TimeoutError):
            job.result(timeout=0.01)
        assert engine.send_event(job.id, "number", 4)
        assert (job.result(), job.status) == (8, "done")
        other.cancel()
        with pytest.raises(durable.JobCancelled):
            other.result()
        with pytest.raises(durable.ConfigError, match="only failed and paused"):
            engine.resume(job.id)
        assert [each.active for each in engine.schedules()] == [True]
    assert engine.state == "closed"
    assert engine.job("first").result() == 4
    assert [each.id for each in engine.jobs(flow="double")] == ["first"]
    assert engine.describe(job.id).info.status == "done"


@pytest.mark.system
def test_a_thread_keeps_waiting_for_a_job_when_its_engine_shuts_down(tmp_path):
    with ThreadPoolExecutor(1) as pool:
        with blocking.DurableEngine(tmp_path / "db", [approval]) as first:
            job = first.submit(approval)
            result = pool.submit(job.result, 30)
            first.describe(job.id)
        with blocking.DurableEngine(tmp_path / "db", [approval]) as second:
            second.send_event(job.id, "number", 1)
            assert result.result() == 2
    first.shutdown()


@pytest.mark.system
def test_threads_and_event_loops_share_a_client_and_leave_no_task(tmp_path):
    client, plain = durable.DurableEngine(tmp_path / "db"), blocking.DurableEngine(tmp_path / "db")

    async def call(number):
        result = await client.execute(double, number)
        await asyncio.sleep(0)
        assert asyncio.all_tasks() == {asyncio.current_task()}
        return result

    def both(number):
        return asyncio.run(call(number)) + plain.execute("double", number)

    with blocking.DurableEngine(tmp_path / "db", [double]), plain, ThreadPoolExecutor(4) as pool:
        assert list(pool.map(both, range(8))) == [4 * number for number in range(8)]
    asyncio.run(client.shutdown())


FORKING = """
import asyncio, os, sys
from holon_actors import blocking, durable

plain, client = blocking.DurableEngine(sys.argv[1]), durable.DurableEngine(sys.argv[1])

def submit():
    plain.submit("mail")
    asyncio.run(client.submit("mail"))

submit()
for _ in range(3):
    if os.fork() == 0:
        submit()
        sys.exit()
submit()
print([os.wait()[1] for _ in range(3)], len(plain.jobs()))
"""


@pytest.mark.system
def test_clients_work_after_a_fork_and_let_their_process_exit(tmp_path):
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", FORKING, tmp_path / "db"]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (ended.stdout, ended.stderr, ended.returncode) == ("[0, 0, 0] 10\n", "", 0)


SHOP = """
from dataclasses import dataclass
from holon_actors import blocking, flow

@dataclass
class Receipt:
    cents: int

@flow
def charge(cents: int) -> Receipt:
    return Receipt(cents)
"""


@pytest.mark.system
def test_a_result_has_its_class_in_a_client_that_has_only_imported_the_flow(tmp_path):
    def run(code):
        command = [sys.executable, "-c", SHOP + code]
        return subprocess.check_output(command, cwd=tmp_path, text=True, timeout=60)

    run("with blocking.DurableEngine('db', [charge]) as e: e.execute(charge, 5, id='a')")
    assert run("print(blocking.DurableEngine('db').job('a').result())") == "Receipt(cents=5)\n"


def test_the_exported_errors_are_holon_errors_and_can_be_pickled():
    exported = [each for each in vars(durable).values() if inspect.isclass(each)]
    errors = [each for each in exported if issubclass(each, Exception)]
    assert [each for each in errors if not issubclass(each, HolonError)] == []
    for error in (
        durable.JobPaused("id", "codec", "step", "detail"),
        durable.StoreUnavailable("store", "full", "id"),
        durable.KeyReused("id"),
        durable.ValueTooLarge("large"),
    ):
        copy = pickle.loads(pickle.dumps(error))
        assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))


def test_code_that_interrupts_a_commit_can_read_and_gets_an_error_for_a_write(tmp_path):
    client, other = (blocking.DurableEngine(str(tmp_path / "jobs.db")) for _ in range(2))
    job = client.submit("first")

    def handler(connection):
        for write in (job.cancel, lambda: client.submit("a"), lambda: other.submit("b", key="k")):
            with pytest.raises(HolonError, match="signal handler"):
                write()
        return client.jobs()[0].status

    while (status := client._engine._store.run_here(handler)) is None:
        pass  # its thread still has the connection
    assert status == "queued"
    client.submit("last")
    assert [each.flow for each in other.jobs()] == ["last", "first"]


@pytest.mark.slow
def test_a_client_keeps_no_event_loop_that_has_ended(tmp_path):
    client = durable.DurableEngine(tmp_path / "jobs.db")

    async def request(number):
        await client.ref("Account", "ada").send(number)
        await client.submit("double", number)
        return await client.count()

    assert results_on_new_loops(request) == [1, 2, 3]
