"""A cluster of real processes with default settings, under a mix of heavy work and one kill."""

from __future__ import annotations

import asyncio
import signal
from collections import Counter
from contextlib import ExitStack
from itertools import count, takewhile

import numpy as np
import pandas as pd
import pytest

from holon_actors import flow
from holon_actors.distributed import Coordinator, CoordinatorClient, Worker
from tests.distributed import heavy_flows
from tests.distributed.processes import Started
from tests.support.soak import SOAK
from tests.support.waiting import until

pytestmark = pytest.mark.system

HOLD_S, SOLVES = (10, 24) if SOAK else (2, 4)
SIZE = 50 * 2**20


def kill(started):
    started.process.kill()
    started.process.communicate()


async def test_every_result_arrives_once_and_only_the_killed_worker_counts_as_dead(tmp_path):
    runs = tmp_path / "runs"
    runs.touch()
    with ExitStack() as stack:
        coordinator = Started("coordinator", "--bind", "tcp://127.0.0.1:0")
        stack.callback(kill, coordinator)
        url = coordinator.said["address"]
        workers = []
        for _ in range(3):
            workers.append(Started("worker", heavy_flows.__file__, "--join", url))
            stack.callback(kill, workers[-1])
        solved = asyncio.Event()

        def numbers():
            return takewhile(lambda number: number < 3 or not solved.is_set(), count())

        async def solving():
            async with CoordinatorClient([url]) as client:
                items = [(str(runs), number, HOLD_S) for number in range(SOLVES)]
                job = await client.submit(heavy_flows.solve, items, each=True)
                assert await job == list(range(SOLVES))
                solved.set()
                return await client.describe(job.id)

        async def rendering():
            async with CoordinatorClient([url]) as client:
                number = 0
                async for image in client.map(heavy_flows.render, ((n, SIZE) for n in numbers())):
                    assert (image.size, image[0], image[-1]) == (SIZE, number % 256, number % 256)
                    number += 1
                return number

        async def summarizing():
            frames = (pd.DataFrame({"batch": n, "amount": range(10_000)}) for n in numbers())
            async with CoordinatorClient([url]) as client:
                totals = client.map(heavy_flows.summarize, frames)
                found = [table["total"].to_dict() async for table in totals]
                assert found == [{number: 49_995_000} for number in range(len(found))]
                return len(found)

        async def killing():
            await until(runs.read_text)
            pid = int(runs.read_text().split()[1])
            (victim,) = [each for each in workers if each.process.pid == pid]
            victim.process.send_signal(signal.SIGKILL)
            return victim

        work = solving(), rendering(), summarizing(), killing()
        details, images, tables, victim = await asyncio.gather(*work)

    assert min(images, tables) >= 3
    lost = {line.worker for line in details.log if "was lost" in line.text}
    assert lost <= {victim.said["worker"]}
    ran = [line.split() for line in runs.read_text().splitlines()]
    elsewhere = Counter(number for number, pid in ran if int(pid) != victim.process.pid)
    assert set(elsewhere.values()) == {1}


async def test_arrays_that_are_changed_in_place_change_neither_the_caller_nor_a_stored_result():
    @flow
    def clear(values: np.ndarray) -> np.ndarray:
        values[0] = 0
        return values

    data = np.ones(20_000)
    async with (
        Coordinator(bind="tcp://127.0.0.1:0") as coordinator,
        Worker(flows=[clear], join=[coordinator.endpoint]),
        CoordinatorClient([coordinator.endpoint]) as client,
    ):
        for number, each in enumerate((coordinator, client)):
            result = await (await each.submit(clear, data, id=f"job {number}"))
            result[1] = 0
            other = (client, coordinator)[number]
            assert (await other.job(f"job {number}")).sum() == 19_999
    assert data.all()
