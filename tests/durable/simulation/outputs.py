"""The scenario of jobs that emit values and report progress, and of their readers."""

# ruff: noqa: ASYNC110  # the time is virtual

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from contextlib import suppress
from functools import partial
from unittest.mock import patch

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine, JobNotFound, StoreUnavailable
from holon_actors.errors import ConfigError
from holon_actors.jobs import FINISHED
from holon_actors.persistence.codec import values
from holon_actors.persistence.rows import keys, output_rows, unpack
from holon_actors.persistence.rows.layouts import Head
from holon_actors.storage.store import Row
from tests.durable.simulation.cluster import Cluster
from tests.durable.simulation.jobs import _patiently as patiently
from tests.durable.simulation.referee import Referee, Rules

_ENDS_WITHIN_S = 300.0
_PARTS = ("step", "burst", "sleep", "gather", "loop", "retry", "resume", "finally", "child", "race")
_VALUES = {"burst": 60}  # of a step; else 3


class OutputReferee(Referee):
    """Checks the output and the progress on every commit."""

    def __init__(self, sim):
        super().__init__(sim)
        self.outputs = defaultdict(list)  # by job: id, value, step and attempt
        self.progress = {}  # by job: the number of a part

    def _job_written(self, write, writer):
        head = Head.of(write.value)
        before = self.heads.get(head.id)
        stored = self.outputs[head.id]
        chunks = output_rows.chunks_after(head.id, 0, 0)
        for key, value in sorted(write.puts):
            if chunks.start <= key < chunks.end:
                self.require(before.owner == writer, f"{head.id} has output of another engine")
                for each in output_rows.outputs_in(Row(key, 0, value)):
                    self.require(each.id == len(stored) + 1, f"{head.id} reuses or skips an id")
                    stored.append((each.id, values.load(each.data), each.step, each.attempt))
            elif key == output_rows.progress_key(head.id):
                part = values.load(unpack(value)[0])
                self.require(part >= self.progress.get(head.id, 0), "a replay repeats progress")
                self.progress[head.id] = part
        super()._job_written(write, writer)

    def _record_written(self, job_id, record, writer):
        super()._record_written(job_id, record, writer)
        if record.kind == "step" and record.status == "done":
            last = values.load(record.inline)
            has_all = any(value == last for _, value, _, _ in self.outputs[job_id])
            self.require(has_all, f"the result {last} is stored before its output")


class Application:
    """A job whose input is a list of parts. Each value that its function emits is unique."""

    def __init__(self):
        self._failed = set()
        self.speak = flow(self._speak, name="speak")
        self.job = flow(self._job, durable=True, name="job")

    async def _speak(self, name):
        """Return the last value that it has emitted."""
        call = flows.current_call()
        kind = name.split()[0]
        for at in range(_VALUES.get(kind, 3)):
            value = [name, call.attempt, at]
            flows.emit(value)
            await asyncio.sleep(0 if kind == "burst" else 0.07)
        if kind == "retry" and call.attempt < 7:
            raise ValueError(name)
        if kind == "resume" and (call.job_id, name) not in self._failed:
            self._failed.add((call.job_id, name))
            raise ValueError(name)
        return value

    async def _job(self, parts):
        for at, part in enumerate(parts):
            flows.set_progress(at)
            flows.emit(f"before {at}")
            await self._part(part, f"{part} {at}")
            flows.emit(f"after {at}")
        flows.set_progress(len(parts))

    async def _announced(self, name):
        flows.emit(f"start of {name}")
        await self.speak(name)
        flows.emit(f"end of {name}")

    async def _part(self, part, name):
        async def iteration(number):
            await self._announced(f"{name}.{number}")
            return number + 1

        match part:
            case "sleep":
                await flows.sleep(1)
            case "gather":
                await asyncio.gather(self._announced(name), self._announced(f"burst of {name}"))
            case "loop":
                await flows.repeat(flow(iteration, durable=True), 3)(0)
            case "retry":
                await flows.retry(self.speak, 20, delay=0.01, max_delay=0.01)(name)
            case "resume":
                await self._announced(name)
            case "finally":
                try:
                    await self.speak(name)
                finally:
                    flows.emit(f"end of {name}")
            case "child":
                await flows.child(self.job)(["step"])
            case "race":
                await flows.race([self.speak, flows.sleep(0.1)])(name)
            case _:
                await self.speak(name)


def _emitted_by_function(parts):
    expected = []
    for at, part in enumerate(parts):
        name = f"{part} {at}"
        announced = {
            "gather": [name, f"burst of {name}"],
            "loop": [f"{name}.{number}" for number in range(3)],
            "resume": [name],
        }.get(part, [])
        expected += [f"before {at}", f"after {at}"]
        expected += [f"{when} of {each}" for each in announced for when in ("start", "end")]
        expected += [f"end of {name}"] if part == "finally" else []
    return Counter(expected)


def _check_output(outputs, parts, status):
    """A function emits each value once. Each attempt of a step emits the start of its values."""
    emitted = Counter(value for _, value, step, _ in outputs if step is None)
    expected = _emitted_by_function(parts)
    assert not emitted - expected, f"a replay repeats {emitted - expected}"
    assert status != "done" or emitted == expected, f"a replay loses {expected - emitted}"
    last, steps = {}, {}
    for _, value, step, attempt in (each for each in outputs if each[2] is not None):
        name, own_attempt, at = value
        assert attempt == own_attempt, f"{value} has the attempt {attempt}"
        assert steps.setdefault(name, step) == step, f"{name} has two values of `step`"
        last_attempt, last_at = last.get(step, (0, 0))
        is_next = (attempt, at) == (last_attempt, last_at + 1)
        assert is_next or (attempt > last_attempt and at == 0), f"{value} is out of order"
        last[step] = attempt, at
    assert len({*steps.values()}) == len(steps), "two calls have the same `step`"


def _pick(sim, *choices):
    return choices[sim.draw("outputs", len(choices))]


async def random_outputs(sim):
    """Run, read, stop and delete jobs with output under faults."""
    pick = partial(_pick, sim)
    backlog = pick(1_000, 8 << 20)
    sizes = {"BACKLOG_BYTES": backlog, "_WRITE_BYTES": backlog * 3 // 2, "_CHUNK_BYTES": 300}
    referee = OutputReferee(sim)
    referee.rules["speak"] = Rules(is_retried=True)
    cluster = Cluster(sim, referee, [Application().job])
    nodes = [f"node-{at}" for at in range(pick(1, 2, 3))]
    with referee.watching_the_log(), patch.multiple(output_rows, **sizes):
        for node in nodes:
            cluster.start(node)
        callers = []
        for job_id in (f"job-{at}" for at in range(pick(1, 2, 3))):
            parts = [pick(*_PARTS) for _ in range(pick(1, 3, 5))]
            await cluster.client.submit("job", parts, id=job_id)
            callers.append(_call(cluster, job_id, parts))
        faults = [cluster.disturb(pick(3, 8))] if pick(False, True, True, True) else []
        async with asyncio.timeout(_ENDS_WITHIN_S):
            await asyncio.gather(*callers, *faults)
        await asyncio.sleep(10)
        for node in nodes:
            await cluster.stop(node)
    referee.check()
    left = [key for key in referee.table.rows if key.startswith(b"j")]
    assert not left, f"rows are left after the deletion: {left}"


async def _call(cluster, job_id, parts):
    """Read a job in several ways, and delete it."""
    referee, pick, client = cluster.referee, cluster.pick, cluster.client
    readers = [_read(cluster, job_id) for _ in range(pick(1, 3))]
    _, *seen = await asyncio.gather(_bring_to_its_end(cluster, job_id), *readers)
    referee.check()
    stored, status = referee.outputs[job_id], referee.heads[job_id].status
    for each in (*seen, await _read(cluster, job_id)):
        assert each == stored, f"a reader of {job_id} disagrees with the store"
    _check_output(stored, parts, status)
    progress = (await patiently(client.describe, job_id)).progress
    assert status != "done" or progress == len(parts), f"the last progress is {progress}"
    while any(head.id.startswith(job_id) for head in referee.unfinished):
        await asyncio.sleep(0.5)
    if "child" in parts:  # a write that creates it may still be on its way
        await asyncio.sleep(30)
    while keys.head(job_id) in referee.table.rows:
        with suppress(JobNotFound, StoreUnavailable):
            await client.delete(job_id)


async def _bring_to_its_end(cluster, job_id):
    client, heads = cluster.client, cluster.referee.heads
    stop = cluster.pick(None, None, None, None, client.cancel, client.terminate)
    if stop is not None:
        await asyncio.sleep(cluster.sim.draw("until the stop", 300) / 100)
        await patiently(stop, job_id)
    while heads[job_id].status not in FINISHED - {"failed"}:
        if heads[job_id].status in ("failed", "paused"):
            with suppress(ConfigError, StoreUnavailable):
                await client.resume(job_id, force=True)
        await asyncio.sleep(0.5)


async def _read(cluster, job_id):
    """Read all output. The reader may be slow, and may connect again after some values."""
    pick, heads = cluster.pick, cluster.referee.heads
    job = pick(cluster.client, DurableEngine(cluster.sim.store())).job(job_id)
    pause_s, per_connection = pick(0, 0, 0.05), pick(None, None, 7)
    seen = []
    while True:
        is_final = heads[job_id].status in ("done", "cancelled")
        with suppress(StoreUnavailable):
            async for each in job.stream(seen[-1][0] if seen else None):
                seen.append((each.id, each.value, each.step, each.attempt))
                await asyncio.sleep(pause_s)
                if per_connection and len(seen) % per_connection == 0:
                    break
            else:
                if job.status in ("done", "cancelled"):
                    return seen
                assert not is_final, f"the stream ends with the status {job.status}"
                await asyncio.sleep(0.3)  # until it is resumed
