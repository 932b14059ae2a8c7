"""All three coordinators are replaced with the manual's commands, while jobs keep arriving."""

import asyncio
import itertools
from collections import Counter

import pytest
from click.testing import CliRunner

from holon_actors import CoordinatorClient, Worker, flow
from holon_actors.cli.main import cli
from tests.distributed.processes import Started
from tests.support.ports import free_ports

pytestmark = pytest.mark.system

charges = Counter()


@flow(idempotent=False)
async def charge(order: int) -> int:
    charges[order] += 1
    await asyncio.sleep(0.05)
    return order


def name_of(url):
    return url.removeprefix("tcp://").replace(":", "-")


@pytest.fixture
def start_coordinator(tmp_path):
    coordinators = []

    def start(url, members, *options):
        addresses = ("--bind", url, "--members", ",".join(members))
        directory = str(tmp_path / name_of(url))
        coordinators.append(Started("coordinator", *addresses, "--data-dir", directory, *options))
        return coordinators[-1]

    yield start
    for coordinator in coordinators:
        if coordinator.process.returncode is None:
            coordinator.process.kill()
            coordinator.process.communicate()


async def run_raft(*arguments):
    ended = await asyncio.to_thread(
        CliRunner().invoke, cli, ["raft", *arguments, "--timeout", "60"]
    )
    assert ended.exit_code == 0, ended.output


@pytest.mark.timeout(300)
async def test_replacing_all_coordinators_under_load_runs_each_job_once(start_coordinator):
    charges.clear()
    urls = [f"tcp://127.0.0.1:{port}" for port in free_ports(6)]
    first_urls = urls[:3]
    starting = (asyncio.to_thread(start_coordinator, url, first_urls) for url in first_urls)
    running = dict(zip(first_urls, await asyncio.gather(*starting), strict=True))
    orders = itertools.count()
    is_replaced = asyncio.Event()

    async def keep_charging(client, submits):
        while not is_replaced.is_set():
            order = next(orders)
            job = await client.submit(charge, order) if submits else client.execute(charge, order)
            assert await job == order

    worker = Worker(flows=[charge], join=first_urls, max_concurrency=4)
    async with worker, CoordinatorClient(first_urls) as client, asyncio.TaskGroup() as load:
        first_job = await client.submit(charge, next(orders))
        await first_job
        for submits in (False, True):
            load.create_task(keep_charging(client, submits))
        for old_url, new_url in zip(first_urls, urls[3:], strict=True):
            exit_code, errors = await asyncio.to_thread(running.pop(old_url).end)
            assert exit_code == 0, errors
            member_url = next(iter(running))
            await run_raft("remove", member_url, name_of(old_url))
            members = [*running, new_url]
            running[new_url] = await asyncio.to_thread(
                start_coordinator, new_url, members, "--replace"
            )
            await run_raft("add", member_url, name_of(new_url), f"{new_url}?peer=coordinator")
        await client.execute(charge, next(orders))
        is_replaced.set()
        assert await client.job(first_job.id) == 0
    assert charges == Counter(range(next(orders)))
