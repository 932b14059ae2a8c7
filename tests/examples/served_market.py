"""`examples/market` in real processes, started as its README says."""

import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from uuid import uuid4

import httpx
import psutil

from tests.examples.pages import REPOSITORY
from tests.support.ports import free_ports
from tests.support.short_paths import socket_directory
from tests.support.waiting import wait_until

MARKET = REPOSITORY / "examples" / "market"
_SOURCES = shutil.ignore_patterns("*.db*", ".*", "__pycache__")


class Market:
    """The two workers, and the provider."""

    def __init__(self, stack, directory, store, provider):
        port, provider_port = free_ports(2)
        self.url = f"http://127.0.0.1:{port}"
        self.provider_url = f"http://127.0.0.1:{provider_port}"
        self._ports = {"8000": str(port), "8001": str(provider_port)}
        self._stack = stack
        self._log = directory / "log"
        variables = {"STORE": store, "PROVIDER": provider or self.provider_url}
        variables |= {"PYTHONPATH": str(REPOSITORY), "XDG_RUNTIME_DIR": str(directory)}
        self._options = {"cwd": shutil.copytree(MARKET, directory / "market", ignore=_SOURCES)}
        self._options["env"] = os.environ | variables

    def start(self):
        migration, provider, server = self._read_commands(block=0)
        subprocess.run([sys.executable, *migration[1:]], check=True, **self._options)
        self._spawn(provider)
        self._spawn(server)
        wait_until(lambda: self.read_log().count("startup complete") == 3, 120)
        wait_until(lambda: self.read_log().count("Uvicorn running") == 2)

    def sell_the_vase_of_the_readme(self):
        for command in self._read_commands(block=1):
            subprocess.run([*command, "--fail", "--silent"], check=True, capture_output=True)

    def kill_workers_in_turn(self):
        """Kill the two first workers, and yield after each. One of them has all keys."""
        started = re.findall(r"Started server process \[(\d+)]", self.read_log())
        processes = [psutil.Process(int(pid)) for pid in started]
        for worker in [process for process in processes if process.ppid() != os.getpid()]:
            worker.kill()
            yield

    def read_log(self):
        return self._log.read_text()

    def _read_commands(self, block):
        text = re.findall(r"```sh\n(.*?)```", (MARKET / "README.md").read_text(), re.DOTALL)[block]
        text = re.sub(r"800[01]", lambda port: self._ports[port[0]], text)
        return [shlex.split(line.removesuffix(" &")) for line in text.splitlines()]

    def _spawn(self, command):
        command = [sys.executable, "-m", *command, "--no-access-log"]
        with self._log.open("a") as log:
            process = subprocess.Popen(command, stderr=log, process_group=0, **self._options)
        self._stack.enter_context(process)
        self._stack.callback(_kill_group, process)


def _kill_group(process):
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)


@contextmanager
def serve_market(store, provider=None):
    """Run the market on a store. `provider` is the address of another than its own stand-in."""
    with socket_directory() as directory, ExitStack() as stack:
        market = Market(stack, Path(directory), store, provider)
        market.start()
        yield market


def connect(market):
    """Return a client that has a new connection for each request, and so reaches both workers."""
    limits = httpx.Limits(max_keepalive_connections=0)
    return httpx.AsyncClient(base_url=market.url, limits=limits, timeout=60)


async def post_until_answered(client, url):
    """Repeat a write with its key for as long as its outcome is unknown."""
    headers = {"Idempotency-Key": uuid4().hex}
    while True:
        with suppress(httpx.TransportError):
            response = await client.post(url, headers=headers)
            if response.status_code != 503:
                return response


async def add_user(client, user, cents):
    (await client.put(f"/users/{user}?mail={user}@example.com")).raise_for_status()
    (await post_until_answered(client, f"/users/{user}/deposits?cents={cents}")).raise_for_status()
