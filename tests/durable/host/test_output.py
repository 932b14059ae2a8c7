"""What steps and durable functions store with `flows.emit` and `flows.set_progress`."""

import asyncio
import contextvars
import gc
import threading
import time
import weakref
from dataclasses import dataclass

import pytest
from pydantic import BaseModel, SecretStr

from holon_actors import Engine, current_call, flow, flows
from holon_actors.durable import (
    CodecError,
    DurableEngine,
    JobCancelled,
    JobPaused,
    Output,
    ValueTooLarge,
)
from holon_actors.flows.job_output import current_sink
from holon_actors.persistence.codec import output_values
from holon_actors.persistence.rows import output_rows
from holon_actors.storage.memory_store import MemoryStore
from tests.durable.kit import LEASE_S, durable, simulated
from tests.support.waiting import until


async def values_of(job):
    return [each.value async for each in job.stream()]


async def stored(world, job):
    return [each.value for each in await world.client._jobs.streams.page(job.id, 0, 10**6)]


async def progress_of(engine, job):
    return (await engine.describe(job.id)).progress


@flow
async def say(text):
    flows.emit(text)
    return text


async def test_outside_of_a_job_both_functions_do_nothing():
    @flow(durable=True)
    async def job():
        flows.set_progress(object())
        flows.emit("x" * 100_000)
        return await say("a")

    assert await job() == "a"
    async with Engine() as engine:
        assert await engine.execute(job) == "a"


@simulated
async def test_values_are_visible_within_half_a_second_while_the_step_runs(world):
    emitted_at = []

    @flow
    async def job():
        for at in range(10):
            await asyncio.sleep(1.03 + at / 7)
            emitted_at.append(world.sim.time())
            flows.emit(at)
            flows.set_progress(at)
        await asyncio.sleep(5)

    await world.start(job)
    handle = await world.client.submit("job")
    assert await progress_of(world.client, handle) is None
    async for each in handle.stream():
        assert world.sim.time() - emitted_at[each.value] < 0.5
        assert await progress_of(world.client, handle) == each.value
    assert handle.status == "done"


@simulated
async def test_a_value_is_a_copy_and_the_last_progress_is_stored_with_the_result(world):
    @flow
    async def job():
        items = []
        for at in range(2):
            items.append(at)
            flows.emit(items)
            flows.set_progress(items)
        items.clear()

    await world.start(job)
    handle = await world.client.submit("job")
    await handle
    assert await stored(world, handle) == [[0], [0, 1]]
    assert await progress_of(world.client, handle) == [0, 1]
    assert handle.progress.done == 1


@simulated
async def test_a_tight_loop_causes_few_commits(world):
    @flow
    async def job():
        for at in range(1_000):
            flows.set_progress(at)
            await asyncio.sleep(0.001)

    await world.start(job)
    table, commits = world.sim.store().table, []
    commit = table.commit
    table.commit = lambda writes: commits.append(1) or commit(writes)
    await world.client.execute("job")
    assert len(commits) < 20


@simulated
async def test_a_step_that_runs_again_has_the_same_step_and_a_higher_attempt(world):
    @flow
    async def answer():
        attempt = current_call().attempt
        flows.emit(attempt)
        await asyncio.sleep(1)
        if attempt < 4:
            raise ValueError

    @durable
    async def job():
        await flows.retry(answer, 1, delay=1)()
        await say("other")
        await say("other")

    node = await world.start(job)
    handle = await world.client.submit("job")
    await anext(handle.stream())
    await world.replace(node, job)
    assert await values_of(handle) == [1, 2, 3]  # it ends without the job's error
    await world.client.resume(handle.id)
    *attempts, first, second = [each async for each in handle.stream()]
    assert attempts == [Output(at, at, attempts[0].step, at) for at in (1, 2, 3, 4)]
    assert attempts[0].step.startswith("answer:")
    assert len({attempts[0].step, first.step, second.step}) == 3


@simulated
async def test_flows_that_a_step_calls_emit_as_that_step(world):
    @flow
    async def job():
        flows.emit("own")
        await flows.memoize(say)("memoized")
        await flows.timeout(flows.retry(say, 2), 5)("nested")
        await asyncio.create_task(say("in a task"))

    await world.start(job)
    outputs = [each async for each in (await world.client.submit("job")).stream()]
    assert [each.value for each in outputs] == ["own", "memoized", "nested", "in a task"]
    assert len({each.step for each in outputs}) == 1


@simulated
async def test_a_batch_emits_only_if_its_steps_belong_to_one_job(world):
    job = flow(flows.batch(say, size=2, delay=60).map(), name="job")
    await world.start(job)
    handles = [await world.client.submit("job", [text]) for text in ("of one", "of another")]
    assert [await values_of(each) for each in handles] == [[], []]
    assert await handles[0] == ["of one"]
    (batch,) = await values_of(await world.client.submit("job", ["a", "b"]))
    assert sorted(batch) == ["a", "b"]


@simulated
async def test_a_child_has_its_own_output_and_progress(world):
    @flow
    async def part():
        flows.emit("of the child")
        flows.set_progress(1)

    @durable
    async def job():
        await flows.child(part)()
        flows.emit("of the parent")

    await world.start(job, part)
    handle = await world.client.submit("job")
    assert await values_of(handle) == ["of the parent"]
    details = await world.client.describe(handle.id)
    assert details.progress is None
    assert await values_of(world.client.job(details.steps[0].child)) == ["of the child"]


@simulated
async def test_a_task_that_outlives_its_step_emits_nothing(world):
    tasks = []

    async def later():
        await asyncio.sleep(1)
        flows.emit("late")
        flows.set_progress("late")

    @flow
    async def start_task():
        tasks.append(asyncio.create_task(later()))

    @durable
    async def job():
        await start_task()
        await flows.sleep(3)

    await world.start(job)
    handle = await world.client.submit("job")
    assert await values_of(handle) == []
    assert await progress_of(world.client, handle) is None


@simulated
async def test_cleanup_emits_when_a_job_is_cancelled(world):
    @flow
    async def wait():
        try:
            flows.emit("started")
            await asyncio.sleep(100)
        finally:
            flows.emit("step")

    @durable
    async def job():
        try:
            await wait()
        finally:
            await say("cleanup")
            flows.emit("function")

    await world.start(job)
    handle = await world.client.submit("job")
    await anext(handle.stream())
    await handle.cancel()
    assert await values_of(handle) == ["started", "step", "cleanup", "function"]


@simulated
async def test_an_engine_that_has_lost_the_job_stores_nothing(world):
    @flow
    async def job():
        for at in range(20):
            flows.emit(at)
            flows.set_progress(current_call().attempt)
            await asyncio.sleep(0.5)

    node = await world.start(job)
    handle = await world.client.submit("job")
    await anext(handle.stream())
    world.sim.network.cut(node, "store")
    await world.start(job)
    await asyncio.sleep(LEASE_S + 4)
    world.sim.network.mend(node, "store")
    outputs = [(each.attempt, each.value) async for each in handle.stream()]
    assert outputs == [(1, 0), *((2, at) for at in range(20))]
    await asyncio.sleep(5)
    assert await progress_of(world.client, handle) == 2


@simulated
async def test_a_terminated_job_gets_no_further_value(world):
    @flow
    async def job():
        while True:
            flows.emit("value")
            await asyncio.sleep(0.01)

    await world.start(job)
    handle = await world.client.submit("job")
    await anext(handle.stream())
    await world.client.terminate(handle.id)
    at_the_end = await values_of(handle)
    await asyncio.sleep(5)
    assert await values_of(handle) == at_the_end
    with pytest.raises(JobCancelled):
        await handle


# --- durable functions ---


@simulated
async def test_a_function_that_leaves_memory_does_not_emit_while_it_is_unwound(world):
    @durable
    async def job():
        try:
            flows.emit("before")
            await flows.sleep(200)
        finally:
            flows.emit("finally")

    await world.start(job)
    handle = await world.client.submit("job")
    await asyncio.sleep(100)
    assert await stored(world, handle) == ["before"]
    assert [each async for each in handle.stream()] == [
        Output(1, "before", None, 1),
        Output(2, "finally", None, 1),
    ]


@simulated
async def test_a_replay_does_not_replace_the_progress_of_a_later_step(world):
    @flow
    async def work():
        flows.set_progress("of the step")

    @durable
    async def job():
        flows.set_progress("of the function")
        await work()
        await flows.sleep(200)

    await world.start(job)
    handle = await world.client.submit("job")
    await handle
    assert await progress_of(world.client, handle) == "of the step"


@simulated
async def test_after_a_resume_the_function_emits_what_follows_the_repeated_step(world):
    fail = world.step("fail", failures=1)

    @durable
    async def job():
        flows.emit("first")
        try:
            await fail()
        except ValueError:
            flows.emit("failed")
            raise
        flows.emit("succeeded")

    await world.start(job)
    handle = await world.client.submit("job")
    assert await values_of(handle) == ["first", "failed"]
    await world.client.resume(handle.id)
    assert await values_of(handle) == ["first", "failed", "succeeded"]


@simulated
async def test_a_pure_step_that_a_deploy_has_inserted_repeats_no_value(world):
    def version(inserted):
        @durable
        async def job():
            await say("a")
            if inserted:
                await world.step("inserted", pure=True)()
            flows.emit("b")
            await say("c")
            flows.emit("d")
            await flows.sleep(100)
            flows.emit("e")
            await flows.sleep(100)

        return job

    node = await world.start(version(inserted=False))
    handle = await world.client.submit("job")
    await asyncio.sleep(1)
    await world.replace(node, version(inserted=True))
    assert await values_of(handle) == ["a", "b", "c", "d", "e"]


@simulated
async def test_the_stream_ends_when_the_job_pauses(world):
    @durable
    async def job():
        flows.emit("before")
        await asyncio.to_thread(print)

    await world.start(job)
    handle = await world.client.submit("job")
    assert await values_of(handle) == ["before"]
    assert handle.status == "paused"
    with pytest.raises(JobPaused):
        await handle


# --- values and limits ---


@dataclass
class Named:
    text: str


@dataclass
class Unnamed:
    text: str


class Login(BaseModel):
    password: SecretStr


@simulated
async def test_a_value_has_its_class_if_that_is_imported_although_no_hint_names_it(world):
    @flow
    async def job() -> Named | None:
        flows.emit(Named("a"))
        flows.emit(Unnamed("b"))
        flows.set_progress(Named("c"))

    await world.start(job)
    handle = await world.client.submit("job")
    assert await values_of(handle) == [Named("a"), Unnamed("b")]
    assert await progress_of(world.client, handle) == Named("c")
    assert await stored(world, handle) == [{"text": "a"}, {"text": "b"}]


@pytest.mark.parametrize("function", [flows.emit, flows.set_progress])
@pytest.mark.parametrize("is_durable", [False, True])
@simulated
async def test_an_invalid_value_raises_and_stores_nothing(world, function, is_durable):
    @flow(durable=is_durable)
    async def job():
        function("x" * 65_000)
        for size in (65_537, 17_000_000):
            with pytest.raises(ValueTooLarge, match=f"flows.{function.__name__} .* 64 KB"):
                function("x" * size)
        for value in (object(), SecretStr("hush"), [Login(password="hush")]):
            with pytest.raises(CodecError) as raised:
                function(value)
            assert "hush" not in str(raised.value)

    await world.start(job)
    handle = await world.client.submit("job")
    await handle
    found = [*await values_of(handle), await progress_of(world.client, handle)]
    assert [each for each in found if each] == ["x" * 65_000]
    assert not any(b"hush" in row.value for row in world.sim.store().table.rows.values())


@pytest.mark.parametrize(("limit", "size"), [("VALUES", 5), ("BYTES", 5_000)])
@simulated
async def test_the_limits_of_a_job_hold_across_a_replay(world, monkeypatch, limit, size):
    monkeypatch.setattr(output_values, f"OUTPUT_{limit}_MAX", size)

    @durable
    async def job():
        for _ in range(5):
            await say("x" * 1_000)
        with pytest.raises(ValueTooLarge, match="has reached its limit"):
            flows.emit("of the function")
        await flows.sleep(200)
        flows.set_progress("still works")
        await say("of a step")

    await world.start(job)
    handle = await world.client.submit("job")
    with pytest.raises(ValueTooLarge, match="has reached its limit"):
        await handle
    assert len(await values_of(handle)) == 5
    assert await progress_of(world.client, handle) == "still works"


@simulated
async def test_a_large_backlog_is_stored_in_writes_of_a_bounded_size(world):
    @flow
    async def job():
        for at in range(500):
            flows.emit([at, b"x" * 60_000])

    await world.start(job)
    table, sizes = world.sim.store().table, []
    commit = table.commit

    def measure(writes):
        sizes.extend(sum(len(value) for _, value in write.puts) for write in writes)
        return commit(writes)

    table.commit = measure
    handle = await world.client.submit("job")
    assert [at for at, _ in await values_of(handle)] == [*range(500)]
    assert max(sizes) < 13 << 20


# --- threads ---


class HeldStore(MemoryStore):
    """A store whose commits wait while `is_open` is not set."""

    def __init__(self):
        super().__init__(time.time)
        self.is_open = asyncio.Event()
        self.is_open.set()

    async def commit(self, writes):
        await self.is_open.wait()
        return await super().commit(writes)


@pytest.mark.system
async def test_a_step_in_a_thread_and_the_threads_that_it_starts_emit(store_url):
    seen = threading.Event()

    def count(name):
        for at in range(500):
            flows.emit([name, at])

    @flow(isolation="thread")
    def job():
        flows.emit(["first", 0])
        while not seen.is_set():  # a tight loop
            flows.set_progress("waiting")
        runs = [(contextvars.copy_context().run, (count, name)) for name in "abc"]
        threads = [threading.Thread(target=target, args=args) for target, args in runs]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

    async with DurableEngine(store_url, [job]) as engine, DurableEngine(store_url) as client:
        handle = client.job((await engine.submit(job)).id)
        await anext(handle.stream())
        seen.set()
        values = await values_of(handle)
        assert await progress_of(client, handle) == "waiting"
    for name in "abc":
        assert [at for each, at in values if each == name] == [*range(500)]


async def test_a_thread_that_has_lost_to_a_timeout_emits_nothing_more():
    may_continue, has_finished = threading.Event(), threading.Event()

    @flow(isolation="thread")
    def slow():
        may_continue.wait()
        flows.emit("late")
        has_finished.set()

    @flow(isolation="thread")
    def wait_for_it():
        may_continue.set()
        has_finished.wait()
        flows.emit("next")

    @durable
    async def job():
        with pytest.raises(flows.FlowTimeout):
            await flows.step(flows.timeout(slow, 0.2))
        await flows.step(wait_for_it)

    async with DurableEngine(":memory:", [job]) as engine:
        assert await values_of(await engine.submit(job)) == ["next"]


@pytest.mark.parametrize("outcome", ["the store is back", "the job is terminated"])
async def test_a_thread_waits_while_it_is_far_ahead_of_the_store(monkeypatch, outcome):
    monkeypatch.setattr(output_rows, "BACKLOG_BYTES", 10_000)
    store, emitted = HeldStore(), []
    has_started, may_emit, has_finished = (threading.Event() for _ in range(3))

    @flow(isolation="thread")
    def job():
        has_started.set()
        may_emit.wait()
        for at in range(100):
            flows.emit("x" * 1_000)
            emitted.append(at)
        has_finished.set()

    async with DurableEngine(store, [job]) as engine:
        handle = await engine.submit(job)
        await asyncio.to_thread(has_started.wait)
        store.is_open.clear()
        may_emit.set()
        await until(lambda: engine._runner.programs)
        journal = engine._runner.runs[handle.id].journal
        while journal.is_idle or journal.output._has_caught_up is None:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        assert len(emitted) <= 22  # those in the write, and those that wait
        store.is_open.set()
        if outcome == "the job is terminated":
            await engine.terminate(handle.id)
        await asyncio.to_thread(has_finished.wait)
        assert (len(await values_of(handle)) == 100) == (outcome == "the store is back")


async def test_a_finished_job_frees_its_output_without_the_garbage_collector():
    outputs = []

    @durable
    async def job():
        flows.emit("a")
        outputs.append(weakref.ref(current_sink.get()._buffer))
        await say("b")

    async with DurableEngine(":memory:", [job]) as engine:
        gc.disable()
        try:
            await engine.execute(job)
            await engine.execute(job)
            assert outputs[0]() is None
        finally:
            gc.enable()
