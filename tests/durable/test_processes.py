"""Engines in real processes that are killed, frozen and restarted, and stores that fail."""

from __future__ import annotations

import asyncio
import fcntl
import os
import random
import signal
import sys
from collections import defaultdict
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from holon_actors.durable import DurableEngine, JobPaused
from holon_actors.persistence.rows import keys
from tests.durable.kit import LEASE_S
from tests.support.services.postgres import PASSWORD, running_pgbouncer
from tests.support.soak import SOAK, runs
from tests.support.waiting import until

pytestmark = pytest.mark.system

ROOT = Path(__file__).parents[2]
LEASES = keys.under(keys.LEASES)
NEVER_S = 3600.0  # a lease that does not expire in a test


class Engines:
    """The engine processes of one store, and a client."""

    module = "tests.durable.engine_process"

    def __init__(self, directory):
        self.effects, self.log = directory / "effects", directory / "log"
        self.effects.touch()
        self.started = []
        self.submitted = []
        self.with_process = set()
        self.client = None
        self._faults = [0, 0, 0]  # the number of jobs before each

    def use(self, store, lease_s):
        self.store, self.lease_s, self.client = str(store), lease_s, DurableEngine(store)

    async def start(self, *arguments):
        with self.log.open("a") as log:
            process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-m", self.module),
                *(self.store, str(self.lease_s), *arguments),
                cwd=ROOT,
                env=os.environ | {"EFFECTS": str(self.effects)},
                stdout=asyncio.subprocess.PIPE,
                stderr=log,
            )
        self.started.append(process)
        await process.stdout.readline()
        return process

    async def kill(self, process):
        with suppress(ProcessLookupError):
            process.kill()
        await process.communicate()

    async def freeze(self, process):
        """Suspend a process between two commits: in one, it would block a SQLite store."""
        with self.effects.with_name("store.db-lock").open("a") as lock:
            await asyncio.to_thread(fcntl.flock, lock, fcntl.LOCK_EX)
            process.send_signal(signal.SIGSTOP)
            await until(lambda: psutil.Process(process.pid).status() == psutil.STATUS_STOPPED)

    def lines(self):
        return [line.split() for line in self.effects.read_text().splitlines()]

    def count(self, job):
        return sum(line[0] == job for line in self.lines())

    async def submit(self, *, has_process=False):
        job = f"job-{len(self.submitted)}"
        await self.client.submit("chain", [job, has_process], id=job)
        self.submitted.append(job)
        self.with_process |= {job} if has_process else set()
        for event in ("a", "a", "b"):
            await self.client.send_event(job, "next", event, key=event)

    async def under_load(self, faults, *, has_process=False):
        """Submit jobs for as long as `faults` runs."""
        task = asyncio.ensure_future(faults)
        while not task.done():
            if len(self.submitted) < 20 + self.effects.read_bytes().count(b"\n") // 5:
                await self.submit(has_process=has_process and len(self.submitted) % 10 == 0)
            await asyncio.wait([task], timeout=0.04)
        await task

    async def progress(self, steps=15):
        """Return when some more steps have begun."""
        wanted = len(self.lines()) + steps
        await until(lambda: self.effects.read_bytes().count(b"\n") >= wanted)

    async def finish_older(self):
        """Call before each fault, or on a slow machine a step is in flight during five of them."""
        older = self.submitted[self._faults[-3] : self._faults[-2]]
        await asyncio.gather(*map(self.client.job, older))
        self._faults.append(len(self.submitted))

    async def verify(self, *, was_frozen=False):
        """Wait for all jobs, and check them against their effects. Returns the repeated steps."""
        results = await asyncio.gather(*(self.client.job(job) for job in self.submitted))
        effects = defaultdict(list)
        for job, step, given, result in self.lines():
            effects[job].append((int(step), given, result))
        for job, (*stored, first, second) in zip(self.submitted, results, strict=True):
            assert (first, second) == ("a", "b")
            # A frozen engine may still begin a step whose start it had recorded, and so may the
            # worker process of a killed one, except on Linux.
            may_be_late = was_frozen or (job in self.with_process and sys.platform != "linux")
            steps = [step for step, _, _ in effects[job]]
            assert steps.count(2) <= 1, "a step with idempotent=False ran twice"
            for step, given, _ in effects[job]:
                assert given == ["-", *stored][step], "a stored result was replaced"
            for step, result in enumerate(stored):
                ran = [each for number, _, each in effects[job] if number == step]
                assert result in ("unknown", *(ran if may_be_late else ran[-1:]))
            assert may_be_late or steps == sorted(steps), "a stored step ran again"
        log = self.log.read_text()
        assert "holon_actors/durable/" not in log, log  # in a traceback
        assert PASSWORD not in log
        return sum(len(each) - len({step for step, _, _ in each}) for each in effects.values())


@pytest.fixture
async def engines(tmp_path):
    made = Engines(tmp_path)
    yield made
    for process in made.started:
        await made.kill(process)
    if made.client is not None:
        await made.client.shutdown()


async def kill_repeatedly(engines, times):
    running = await engines.start()
    for _ in range(times):
        following = await engines.start()
        await engines.finish_older()
        await engines.progress(random.randrange(5, 30))
        await engines.kill(running)
        running = following


async def test_killed_engines_lose_nothing_and_are_taken_over_at_once(engines, store_url):
    engines.use(store_url, NEVER_S)
    await engines.under_load(kill_repeatedly(engines, runs(20, quick=1)), has_process=True)
    await engines.verify()


async def test_an_engine_that_was_frozen_past_its_lease_records_nothing(engines, store_url):
    engines.use(store_url, 0.5)
    pair = await asyncio.gather(engines.start(), engines.start())

    async def freeze():
        for turn in range(runs(10, quick=1)):
            await engines.finish_older()
            await engines.progress()
            await engines.freeze(pair[turn % 2])
            while len((await engines.client._jobs.connection.read([LEASES])).rows[0]) > 1:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            await engines.progress()
            pair[turn % 2].send_signal(signal.SIGCONT)
        await engines.progress()

    await engines.under_load(freeze())
    await engines.verify(was_frozen=True)


@pytest.mark.full
@pytest.mark.skipif(not SOAK, reason="takes minutes: set HOLON_SOAK=1")
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("name", "count"), [("computes", 200), ("holds_the_gil", 1)])
async def test_busy_engines_keep_their_leases_and_run_no_step_twice(
    engines, store_url, name, count
):
    engines.use(store_url, LEASE_S)
    await asyncio.gather(engines.start(), engines.start())
    labels = [f"job-{number}" for number in range(count)]
    await asyncio.gather(*await engines.client.submit_many(name, labels))
    assert sorted(line[0] for line in engines.lines()) == sorted(labels)


async def test_graceful_restarts_repeat_no_step(engines, tmp_path):
    engines.use(tmp_path / "store.db", NEVER_S)

    async def restart():
        for _ in range(runs(10, quick=1)):
            process = await engines.start()
            await engines.progress()
            process.terminate()
            assert await process.wait() == 0
        await engines.start()

    await engines.under_load(restart())
    assert await engines.verify() == 0


@pytest.mark.full
async def test_a_step_that_kills_its_process_pauses_without_its_bystanders(engines, tmp_path):
    engines.use(tmp_path / "store.db", NEVER_S)
    bystanders = [await engines.client.submit("bystander") for _ in range(3)]
    poison = await engines.client.submit("kills_its_process")
    for _ in range(5):
        assert await (await engines.start()).wait() == -signal.SIGKILL
    await engines.start()
    with pytest.raises(JobPaused) as paused:
        await poison
    assert (paused.value.reason, engines.count("poison")) == ("poison", 5)
    assert await asyncio.gather(*bystanders) == ["done"] * 3


@pytest.mark.skipif(sys.platform != "linux", reason="sets a limit of another process")
async def test_jobs_continue_when_a_full_disk_has_space_again(engines, tmp_path):
    engines.use(tmp_path / "store.db", NEVER_S)
    process = psutil.Process((await engines.start()).pid)
    before = process.rlimit(psutil.RLIMIT_FSIZE)

    async def fill():
        await engines.progress()
        process.rlimit(psutil.RLIMIT_FSIZE, (16_384, before[1]))  # only the store is larger
        await until(lambda: "is unavailable" in engines.log.read_text())
        process.rlimit(psutil.RLIMIT_FSIZE, before)

    await engines.under_load(fill())
    assert await engines.verify() == 0
    assert engines.log.read_text().count("is unavailable") == 1


@pytest.mark.services("postgres")
async def test_postgres_is_killed_and_restarted_during_commits(engines, postgres, postgres_url):
    engines.use(postgres_url, 10.0)
    await asyncio.gather(engines.start(), engines.start())

    async def interrupt():
        for _ in range(runs(5, quick=1)):
            await engines.progress()
            await asyncio.to_thread(postgres.kill)
            await asyncio.to_thread(postgres.start)
            await engines.progress()
            await asyncio.to_thread(postgres.restart)

    await engines.under_load(interrupt())
    assert await engines.verify() == 0


@pytest.mark.full
@pytest.mark.services("postgres")
async def test_killed_engines_lose_nothing_through_pgbouncer(engines, postgres, postgres_url):
    with running_pgbouncer(postgres) as bouncer:
        engines.use(bouncer.url_of(postgres_url.rpartition("/")[2]), NEVER_S)
        await engines.under_load(kill_repeatedly(engines, runs(10, quick=1)))
        await engines.verify()


@pytest.mark.services("postgres")
@pytest.mark.skipif(not SOAK, reason="waits for the time limits of a shutdown")
@pytest.mark.parametrize("fault", ["stop", "freeze"])
async def test_a_shutdown_during_an_outage_ends_the_process(
    engines, postgres, postgres_url, tmp_path, fault
):
    engines.use(postgres_url, NEVER_S)
    process = await engines.start()
    job = await engines.client.submit("until_file", str(tmp_path / "go"))
    await until(lambda: engines.count("bystander"))
    await asyncio.to_thread(getattr(postgres, fault))
    process.terminate()
    assert await process.wait() == 0
    await asyncio.to_thread(postgres.start if fault == "stop" else postgres.thaw)
    (tmp_path / "go").touch()
    await engines.start()
    assert await job == "found"
    assert "Traceback" not in engines.log.read_text()
