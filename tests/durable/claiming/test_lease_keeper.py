"""The child process that extends the lease of a busy engine."""

from __future__ import annotations

import asyncio
import fcntl
import os
import signal
import sys
import time
from contextlib import suppress

import psutil
import pytest

from holon_actors import flow
from holon_actors.durable import DurableEngine
from holon_actors.durable.claiming import lease_keeper_main as program
from holon_actors.persistence.rows import Lease, keys
from holon_actors.storage.addresses import store_at
from holon_actors.storage.store import Write
from tests.support.waiting import until

pytestmark = pytest.mark.system

WITH_A_FORK = """
import asyncio, os, sys
from holon_actors import flow
from holon_actors.durable import DurableEngine

async def main():
    await DurableEngine(sys.argv[1], [flow(lambda: 1, name="one")]).start()
    if os.fork():
        print("forked", flush=True)
    sys.stdin.read()
    os._exit(0)

asyncio.run(main())
"""


@flow
async def add(number: int) -> int:
    return number + 1


def keepers(parent=None):
    found = []
    for child in psutil.Process(parent).children():
        with suppress(psutil.Error):
            found += [child] if program.__file__ in child.cmdline() else []
    return found


async def the_keeper(parent=None):
    await until(lambda: keepers(parent))
    (keeper,) = keepers(parent)
    return keeper


def has_exited(process):
    try:
        return process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


def block_until(condition):
    """Block the event loop."""
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


def block_for_extensions(engine, count):
    times = engine._runner.lease._keeper._times
    for _ in range(count):
        last = times[program.EXTENDED_AT]
        block_until(lambda last=last: times[program.EXTENDED_AT] > last)


async def lease_rows(store):
    return (await store.read([keys.under(keys.LEASES)])).rows[0]


@pytest.mark.parametrize(
    ("silent_s", "age_s", "is_due"),
    [(2.5, 2.5, False), (3.5, 3.5, True), (200, 1, False), (299, 4, True), (301, 4, False)],
)
def test_a_late_lease_is_extended_until_the_engine_has_been_silent_for_five_minutes(
    silent_s, age_s, is_due
):
    delay_s = program.seconds_until_due(1_000, 1_000 - silent_s, 1_000 - age_s, 10)
    assert (delay_s == 0) == is_due


async def test_only_the_expiry_changes_while_the_event_loop_is_blocked(store_url, caplog):
    async with DurableEngine(store_url, [add], lease=0.4) as engine:
        lease = engine._runner.lease
        async with lease._lock:  # so that the event loop does not renew it
            (before,) = await lease_rows(engine._store)
            block_for_extensions(engine, 5)
            assert lease._age_s() < time.monotonic() - lease._renewed_at - 0.3
            (after,) = await lease_rows(engine._store)
        expected = Lease.of(before.value)
        assert Lease.of(after.value).until > expected.until
        expected.until = Lease.of(after.value).until
        assert after.value == expected.packed()
        assert after.stamp != before.stamp
        await lease.renew()
        assert await engine.execute(add, 1) == 2
        assert str(store_url) not in " ".join((await the_keeper()).cmdline())
    assert "had expired" not in caplog.text


async def test_only_the_engine_creates_a_deleted_lease_again(tmp_path, caplog):
    async with DurableEngine(tmp_path / "store.db", [add], lease=0.2) as engine:
        store = engine._store
        async with engine._runner.lease._lock:
            block_for_extensions(engine, 1)
            while rows := await lease_rows(store):
                await store.commit([Write(rows[0].key, rows[0].stamp, 1, None)])
            await until(lambda: engine._runner.lease._age_s() > 0.5)
            assert not await lease_rows(store)
        assert await engine.execute(add, 1) == 2
    assert caplog.text.count("had expired") == 1


async def test_an_outage_that_the_keeper_has_ended_is_known_to_the_engine(tmp_path):
    async with DurableEngine(tmp_path / "store.db", [add], lease=0.2) as engine:
        lease = engine._runner.lease
        async with lease._lock:
            block_for_extensions(engine, 1)
            with (tmp_path / "store.db-lock").open() as lock:
                fcntl.flock(lock, fcntl.LOCK_EX)
                block_until(lambda: not lease.is_held)
                ended_at = time.monotonic()
            block_for_extensions(engine, 2)
            assert lease._keeper.since_outage_s < time.monotonic() - ended_at


async def test_a_keeper_that_dies_is_replaced_and_ignores_requests_to_stop(tmp_path):
    async with DurableEngine(tmp_path / "store.db", [add], lease=0.2) as engine:
        first = await the_keeper()
        first.kill()
        await until(lambda: keepers() not in ([], [first]))
        second = await the_keeper()
        block_for_extensions(engine, 2)
        second.send_signal(signal.SIGTERM)
        second.send_signal(signal.SIGINT)
        block_for_extensions(engine, 2)
        assert keepers() == [second]


async def test_a_shutdown_leaves_no_process_descriptor_or_lease(tmp_path):
    store = store_at(tmp_path / "store.db")
    async with DurableEngine(store, [add], lease=0.2) as engine:
        keeper = await the_keeper()
        block_for_extensions(engine, 1)
        memory = engine._runner.lease._keeper._times.obj
    assert not keeper.is_running()
    assert memory.closed
    assert not await lease_rows(store)
    store.close()


async def test_the_keeper_exits_with_a_killed_engine_whose_fork_lives_on(tmp_path):
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        "-c",
        WITH_A_FORK,
        os.fspath(tmp_path / "store.db"),
        stdin=(pipe := os.pipe())[0],
        stdout=asyncio.subprocess.PIPE,
    )
    try:
        await process.stdout.readline()
        keeper = await the_keeper(process.pid)
        process.kill()
        await until(lambda: has_exited(keeper))
    finally:
        for descriptor in pipe:
            os.close(descriptor)
        await process.communicate()


@pytest.mark.parametrize("executable", ["", "/no/such/python", "false"])
async def test_an_engine_without_a_keeper_warns_once_and_works(
    tmp_path, caplog, monkeypatch, executable
):
    monkeypatch.setattr(sys, "executable", executable)
    monkeypatch.setattr("holon_actors.durable.claiming.lease_keeper._RETRY_S", 0.001)
    async with DurableEngine(tmp_path / "store.db", [add], lease=0.4) as engine:
        await until(lambda: "extends the lease" in caplog.text)
        assert await engine.execute(add, 1) == 2
    assert caplog.text.count("extends the lease") == 1


async def test_a_store_in_memory_has_no_keeper():
    async with DurableEngine(":memory:", [add]) as engine:
        assert await engine.execute(add, 1) == 2
        assert not keepers()
