"""Calls from applications' transactions, which several engines apply under random faults."""

import asyncio
from collections import Counter

import pytest

from holon_actors import flow, flows
from holon_actors.durable.client import SubmitOptions, new_job
from holon_actors.durable.client.transactions import staged_submit
from holon_actors.persistence.codec import values
from holon_actors.persistence.rows import keys, staged_rows
from holon_actors.storage.memory_store import Table
from holon_actors.storage.store import ABSENT, Write
from holon_actors.testing import SimulationFailure, explore
from tests.durable.simulation.cluster import Cluster
from tests.durable.simulation.referee import Referee
from tests.support.soak import runs

TRANSACTIONS = 12


@flow(durable=True)
async def collect() -> list[int]:
    return [await flows.wait_for_event("item", int) for _ in range(TRANSACTIONS)]


def submit(job_id, target, data, **options):
    checked = SubmitOptions.checked("submit", **options)
    job = new_job(job_id, job_id.encode().ljust(16), target, data)
    checked.apply_to(job.head)
    return staged_submit(job, checked)


def commit(store, number, calls):
    now = keys.time(store._clock())
    groups = staged_rows.rows_of(calls, keys.number(number))
    store.table.commit(
        [Write(a + now + b, ABSENT, 1, value) for rows in groups for a, b, value in rows]
    )


async def random_transactions(sim):
    started = Counter()

    @flow(key_concurrency=1)
    async def note(number: int, padding: str) -> None:
        started[number] += 1

    cluster = Cluster(sim, Referee(sim), [collect, note])
    for node in "abc":
        cluster.start(node)
    faults = asyncio.create_task(cluster.disturb(6))
    commit(sim.store(), 0, [submit("events", collect, None)])
    for number in range(TRANSACTIONS):
        await asyncio.sleep(cluster.pick(0.001, 0.3, 1.0))
        data = [number, cluster.pick("", "", "x" * 20_000)]
        calls = [
            *[submit(f"job-{number}", note, data, key="a")] * cluster.pick(1, 2),
            staged_rows.StagedEvent("events", "item", values.dump(number), None, 3600),
            submit(f"latest-{number}", note, data, key="b", if_queued="replace", delay="1h"),
        ]
        commit(sim.store(), number, calls)
    await faults
    while sim.store().table.read(0, [keys.under(staged_rows.CALLS)], ()).rows[0]:  # noqa: ASYNC110
        await asyncio.sleep(1)

    assert await cluster.client.job("events") == list(range(TRANSACTIONS))
    await cluster.client.job(f"job-{TRANSACTIONS - 1}")
    assert list(started) == list(range(TRANSACTIONS))
    assert await cluster.client.count(key="b") == 1
    assert (await cluster.client.describe("latest-0")).input[0] == TRANSACTIONS - 1
    assert not any(key.startswith(b"vb") for key in sim.store().table.rows)


@pytest.mark.slow
def test_each_call_is_applied_once_and_in_its_order():
    explore(random_transactions, seeds=runs(100, quick=4), shrink_s=0, check_determinism=False)


@pytest.mark.slow
def test_a_store_that_ignores_the_required_rows_is_found(monkeypatch):
    holds = Table.holds
    monkeypatch.setattr(Table, "holds", lambda table, w: holds(table, w._replace(requires=())))
    with pytest.raises(SimulationFailure):
        explore(random_transactions, seeds=30, shrink_s=0, check_determinism=False)
