"""Workers and commands of the previous release on a store that they share with this version."""

import asyncio
import sys
from contextlib import asynccontextmanager

import pytest

from holon_actors import __version__
from holon_actors.durable import DurableEngine
from tests.durable import either_version
from tests.durable.either_version import Notebook, around_event, version

pytestmark = pytest.mark.system


class OldCommands:
    """The command line of the previous release, for one store."""

    def __init__(self, release, store):
        self._release = release
        self._store = store
        self.version = release.version

    async def _start(self, *arguments):
        return await asyncio.create_subprocess_exec(
            *(sys.executable, "-P", "-m", "holon_actors", *arguments, "--store", self._store),
            env=self._release.environment,
            stdout=asyncio.subprocess.PIPE,
        )

    async def run(self, *arguments):
        process = await self._start(*arguments)
        output, _ = await process.communicate()
        return process.returncode, output.decode()

    @asynccontextmanager
    async def worker(self):
        process = await self._start(
            "worker", either_version.__file__, "--bind", "tcp://127.0.0.1:0"
        )
        try:
            yield
        finally:
            process.terminate()
            await process.communicate()


@pytest.fixture
def old(previous_release, store_url):
    return OldCommands(previous_release, store_url)


@pytest.fixture
async def client(store_url):
    async with DurableEngine(store_url) as engine:
        yield engine


def new_engine(store):
    return DurableEngine(store, [version, around_event], entities=[Notebook])


async def until_waiting(client, job):
    while (await client.describe(job.id)).info.status != "waiting":  # noqa: ASYNC110
        await asyncio.sleep(0.02)


async def test_old_commands_list_and_cancel_new_jobs(old, client):
    await client.submit(version, id="plain")
    await client.submit(version, id="tagged", tags=["a"])
    code, listed = await old.run("jobs")
    assert (code, "plain" in listed) == (0, True)
    assert (await old.run("jobs", "cancel", "plain"))[0] == 0
    assert (await old.run("jobs", "cancel", "tagged"))[0] == 0
    statuses = {job.id: job.status for job in await client.jobs()}
    assert statuses == {"plain": "cancelled", "tagged": "cancelled"}


async def test_jobs_and_entities_move_between_the_versions(old, client, store_url):
    notebook = client.ref(Notebook, "a")
    async with new_engine(store_url) as engine:
        from_new = await client.submit(around_event)
        with_key = await client.submit(around_event, key="a")
        await until_waiting(client, from_new)
        await until_waiting(client, with_key)
        await engine.ref(Notebook, "a").ask("first")
    await client.send_event(with_key.id, "go")
    await client.send_event(from_new.id, "go")
    await notebook.send("second", id="once")
    async with old.worker():
        assert await from_new == await with_key == [__version__, old.version]
        from_old = await client.submit(around_event)
        await until_waiting(client, from_old)
        await notebook.ask("third", timeout=60)
    await notebook.send("second", id="once")
    await client.send_event(from_old.id, "go")
    async with new_engine(store_url) as engine:
        assert await from_old == [old.version, __version__]
        assert await engine.ref(Notebook, "a").ask("fourth") == [
            f"first on {__version__}",
            f"second on {old.version}",
            f"third on {old.version}",
            f"fourth on {__version__}",
        ]
    assert await client.delete_all(flow=around_event) == 3
    assert await client.count() == 0
