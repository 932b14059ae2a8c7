"""Workers and commands of the previous release on a store that they share with this version."""

import asyncio
import sys
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import pytest

from holon_actors import ActorSystem, __version__
from holon_actors.durable import DurableEngine
from holon_actors.errors import ConfigError
from holon_actors.persistence.connection import connect
from holon_actors.persistence.rows import entity_layouts, keys
from holon_actors.stored.queries import entity_queries
from tests.durable import either_version
from tests.durable.either_version import Notebook, around_event, version

pytestmark = pytest.mark.system


class OldCommands:
    """The command line of an earlier release, for one store."""

    def __init__(self, release, store):
        self._release = release
        self._store = store
        self.version = release.version

    async def _start(self, *arguments, stderr=None):
        return await asyncio.create_subprocess_exec(
            *(sys.executable, "-P", "-m", "holon_actors", *arguments, "--store", self._store),
            env=self._release.environment,
            stdout=asyncio.subprocess.PIPE,
            stderr=stderr,
        )

    async def run(self, *arguments):
        process = await self._start(*arguments, stderr=asyncio.subprocess.STDOUT)
        output, _ = await process.communicate()
        return process.returncode, output.decode()

    @asynccontextmanager
    async def worker(self, *options):
        """Run a worker, and yield its process once it has started."""
        options += ("--bind", "tcp://127.0.0.1:0", "--json")
        process = await self._start("worker", either_version.__file__, *options)
        try:
            assert await process.stdout.readline()
            yield process
        finally:
            if process.returncode is None:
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
        assert (await old.run("entities", "ask", "Notebook", "a", '"third"'))[0] == 0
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


async def test_an_entity_is_replaced_one_host_at_a_time_and_rolled_back(old, store_url):
    async def ask_old(text):
        assert (await old.run("entities", "ask", "Notebook", "a", f'"{text}"'))[0] == 0

    async with AsyncExitStack() as old_hosts:
        await old_hosts.enter_async_context(old.worker())
        await ask_old("first")
        async with (
            ActorSystem("new", bind="tcp://127.0.0.1:0") as system,
            DurableEngine(store_url, entities=[Notebook], system=system) as engine,
        ):
            notebook = engine.ref(Notebook, "a")
            await notebook.ask("second")
            await old_hosts.aclose()
            await ask_old("third")
            await old_hosts.enter_async_context(old.worker())
            notes = await notebook.ask("fourth")
        await ask_old("fifth")
    assert [note.split()[0] for note in notes] == ["first", "second", "third", "fourth"]
    assert (notes[0], notes[2]) == (f"first on {old.version}", f"third on {__version__}")


async def test_an_engine_does_not_start_beside_a_worker_that_is_too_old(refused_release, store_url):
    too_old = OldCommands(refused_release, store_url)
    async with too_old.worker():
        # With entities, 0.16.0 states another version in front of its true one.
        with pytest.raises(ConfigError, match=f"runs Holon .*{too_old.version}.* stop or upgrade"):
            await new_engine(store_url).start()


async def test_the_empty_rows_of_a_crashed_owner_are_not_counted_and_are_deleted(
    release_with_owners, store_url
):
    old = OldCommands(release_with_owners, store_url)

    async def count_rows():
        ranges = [keys.under(entity_layouts.HEADS), keys.under(entity_layouts.EMPTY_HEADS)]
        return list((await connection.read([], ranges)).counts)

    async with DurableEngine(store_url) as client:
        connection = connect(client._store)
        async with old.worker("--lease", "2s") as process:
            for key, message in {"written": '"first"', "only read": "null"}.items():
                assert (await old.run("entities", "ask", "Notebook", key, message))[0] == 0
            process.kill()
            await process.wait()
        assert await count_rows() == [2, 1]
        assert [info.count for info in await entity_queries.entity_types(connection)] == [1]

        engine = new_engine(store_url)
        while engine.state != "running":
            with suppress(ConfigError):  # The old host's lease has yet to end.
                await engine.start()
            await asyncio.sleep(0.1)
        try:
            while await count_rows() != [1, 0]:  # noqa: ASYNC110
                await asyncio.sleep(0.1)
            assert await engine.ref(Notebook, "written").ask(None) == [f"first on {old.version}"]
        finally:
            await engine.shutdown()
