"""`examples/rooms` with real clients, two gateways and three hosts."""

import asyncio
import os
import socket
import subprocess
import sys
from contextlib import AsyncExitStack, ExitStack

import aiohttp
import pytest

from tests.examples.pages import REPOSITORY
from tests.support.short_paths import socket_directory
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.timeout(240)]

ROOMS = REPOSITORY / "examples" / "rooms" / "rooms.py"
KEYS = [f"room-{number}" for number in range(6)]
NAMES = ["ada", "bob"]
HOSTS = ["east", "west", "south"]


class Deployment:
    """The processes of the example, which are killed when `stack` closes."""

    def __init__(self, stack, directory):
        self._stack = stack
        self._directory = directory
        self.hosts = {}

    async def start_host(self, name):
        arguments = ["node", str(ROOMS), f"--setup={ROOMS}:setup", "--json"]
        self.hosts[name] = self._start("holon_actors", *arguments)
        assert await asyncio.to_thread(self.hosts[name].stdout.readline)

    async def deploy_host(self, name):
        self.hosts[name].terminate()
        assert await asyncio.to_thread(self.hosts[name].wait) == 0
        await self.start_host(name)

    async def kill_host(self, name):
        self.hosts[name].kill()
        await asyncio.to_thread(self.hosts[name].wait)

    def start_gateway(self):
        with socket.create_server(("127.0.0.1", 0)) as listener:
            descriptor = listener.fileno()
            arguments = ["gateway:app", f"--fd={descriptor}", "--log-level=warning"]
            self._start("uvicorn", *arguments, pass_fds=[descriptor])
            return f"ws://127.0.0.1:{listener.getsockname()[1]}"

    def _start(self, *arguments, **options):
        variables = os.environ | {
            "PYTHONPATH": os.pathsep.join([str(REPOSITORY), str(ROOMS.parent)]),
            "XDG_RUNTIME_DIR": self._directory,
        }
        command = [sys.executable, "-m", *arguments]
        process = subprocess.Popen(
            command, cwd=self._directory, env=variables, stdout=subprocess.PIPE, **options
        )
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return process


class Client:
    """Says a numbered line whenever its last one has come back."""

    def __init__(self, name, connection):
        self.name = name
        self.connection = connection
        self.said = []
        self.heard = []

    async def talk(self, is_over):
        while not is_over.is_set():
            text = str(len(self.said))
            await self.connection.send_str(text)
            self.said.append(f"{self.name}: {text}")
            while not self.heard or self.heard[-1] != self.said[-1]:
                await self.hear()
            await asyncio.sleep(0.05)  # A pace like this leaves the cores to the servers.

    async def hear(self):
        self.heard.append(await self.connection.receive_str())


@pytest.fixture
def deployment():
    with socket_directory() as directory, ExitStack() as stack:
        yield Deployment(stack, directory)


async def wait_for_more_lines(clients):
    counts = {client: len(client.said) for client in clients}
    await until(lambda: all(len(client.said) > counts[client] + 2 for client in clients), 60)


@pytest.mark.full
async def test_no_client_misses_a_line_while_every_host_is_deployed_and_one_is_killed(deployment):
    await asyncio.gather(*map(deployment.start_host, HOSTS))
    gateways = {name: deployment.start_gateway() for name in NAMES}
    async with aiohttp.ClientSession() as session, AsyncExitStack() as connections:

        async def connect(key, name):
            opening = session.ws_connect(f"{gateways[name]}/rooms/{key}/{name}")
            return Client(name, await connections.enter_async_context(opening))

        rooms = {key: [await connect(key, name) for name in NAMES] for key in KEYS}
        clients = [client for members in rooms.values() for client in members]
        is_over = asyncio.Event()
        async with asyncio.TaskGroup() as tasks:
            for client in clients:
                tasks.create_task(client.talk(is_over))
            await wait_for_more_lines(clients)
            for name in HOSTS:
                await deployment.deploy_host(name)
                await wait_for_more_lines(clients)
            await deployment.kill_host(HOSTS[0])
            await wait_for_more_lines(clients)
            is_over.set()

        for key, (ada, bob) in rooms.items():
            latecomer = await connect(key, "ada")
            for client in (ada, bob, latecomer):
                while len(client.heard) < len(ada.said) + len(bob.said):
                    await client.hear()
            assert ada.heard == bob.heard == latecomer.heard
            for client in (ada, bob):
                assert [line for line in ada.heard if line.startswith(client.name)] == client.said
