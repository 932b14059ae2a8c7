"""A server ends, or is killed, and starts anew under load. Its clients try again
by their rules, and its idempotency keys are in a Raft group.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import signal
import sys
from asyncio.subprocess import PIPE, Process
from collections import Counter
from collections.abc import AsyncIterator, Sized
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest

from holon_actors.distributed.consensus import RaftGroup
from holon_actors.distributed.consensus.machines import KeyValue
from holon_actors.integrations.http import HttpCallError, HttpClient
from holon_actors.serving import Code
from tests.support.ports import free_ports
from tests.support.services.server import kept_port
from tests.support.waiting import until

pytestmark = pytest.mark.system

CLIENTS = 8
ENDS = [signal.SIGKILL, signal.SIGTERM, signal.SIGKILL]  # of one life after the other
PATIENCE_S = 60.0
# The key of a server that has died is free after HOLD_S.
START = """
import sys
from holon_actors.cli.main import main
from holon_actors.serving import stored_answers
stored_answers.HOLD_S = 1.0
sys.argv[0] = "holon"
main()
"""
FLOWS = """
import asyncio
from pathlib import Path
from holon_actors import flow

HERE = Path(__file__).parent

def note(name: str, number: int) -> None:
    with (HERE / name).open("a") as file:
        file.write(f"{number}\\n")

@flow(idempotent=True)
async def double(number: int) -> int:
    note("doubled", number)
    await asyncio.sleep(0.01)
    return 2 * number

@flow(idempotent=False)
async def charge(number: int) -> int:
    note("charged", number)
    await asyncio.sleep(0.01)
    return number

@flow(idempotent=False)
async def charge_for_long(number: int) -> int:
    note("charged", number)
    await asyncio.sleep(3600)
    return number
"""


class Shop:
    """A server that can be killed, and what its flows have noted."""

    def __init__(self, folder: Path, store: str) -> None:
        self._folder = folder
        self._store = store
        self._port = kept_port(self)
        self._process: Process | None = None
        self.address = f"http://127.0.0.1:{self._port}"
        (folder / "flows.py").write_text(FLOWS)

    async def start(self) -> None:
        store = f"--idempotency-store={self._store}"
        command = ("serve", str(self._folder / "flows.py"), f"--http={self._port}", store)
        self._process = await asyncio.create_subprocess_exec(
            sys.executable, "-c", START, *command, "--json", stdout=PIPE
        )
        assert self._process.stdout is not None
        said = json.loads(await self._process.stdout.readline())
        assert said["http"] == self.address

    async def end(self, number: int = signal.SIGKILL) -> None:
        assert self._process is not None
        self._process.send_signal(number)
        await self._process.communicate()

    def noted(self, name: str) -> Counter[int]:
        """Return how often each number was noted."""
        path = self._folder / name
        return Counter(map(int, path.read_text().split())) if path.exists() else Counter()


@asynccontextmanager
async def shop_in(folder: Path) -> AsyncIterator[Shop]:
    members = {"a": f"tcp://127.0.0.1:{free_ports(1)[0]}"}
    async with RaftGroup("a", members, KeyValue(), data_dir=folder / "raft"):
        shop = Shop(folder, f"a={members['a']}")
        await shop.start()
        try:
            yield shop
        finally:
            await shop.end()


def _has(answers: Sized, enough: int) -> bool:
    return len(answers) >= enough


@pytest.mark.full
async def test_no_idempotent_call_is_lost_and_no_charge_is_made_twice(tmp_path: Path) -> None:
    doubled: dict[int, int] = {}
    charged: dict[int, int | Code] = {}
    numbers = itertools.count()
    killing = True

    async def use(client: HttpClient) -> None:
        while killing:
            number = next(numbers)
            key = f"{number}"
            doubled[number] = await client.call(
                "/double", number, timeout=PATIENCE_S, idempotency_key=f"double {key}"
            )
            try:
                charged[number] = await client.call(
                    "/charge", number, timeout=PATIENCE_S, idempotency_key=f"charge {key}"
                )
            except HttpCallError as error:
                charged[number] = error.code

    async with shop_in(tmp_path) as shop, HttpClient(shop.address) as client:
        async with asyncio.TaskGroup() as tasks:
            for _ in range(CLIENTS):
                tasks.create_task(use(client))
            for number in ENDS:
                enough = len(charged) + 5 * CLIENTS
                await until(partial(_has, charged, enough), PATIENCE_S)
                await shop.end(number)
                await shop.start()
            killing = False
        assert len(doubled) == len(charged) == next(numbers)
        assert doubled == {number: 2 * number for number in doubled}
        assert doubled.keys() == shop.noted("doubled").keys()
        times = shop.noted("charged")
        assert set(times.values()) == {1}
        unknown = {number for number, answer in charged.items() if answer is Code.OUTCOME_UNKNOWN}
        assert len(unknown) <= ENDS.count(signal.SIGKILL) * CLIENTS
        assert all(answer == number for number, answer in charged.items() if number not in unknown)
        assert times.keys() | unknown == charged.keys()


@pytest.mark.full
async def test_a_call_that_was_under_way_when_its_server_died_answers_outcome_unknown(
    tmp_path: Path,
) -> None:
    async with shop_in(tmp_path) as shop, HttpClient(shop.address) as client:
        calling = asyncio.create_task(
            client.call("/charge_for_long", 7, timeout=PATIENCE_S, idempotency_key="seven")
        )
        await until(lambda: shop.noted("charged")[7] == 1)
        await shop.end()
        await shop.start()
        with pytest.raises(HttpCallError) as caught:
            await calling
        assert caught.value.code is Code.OUTCOME_UNKNOWN
        assert shop.noted("charged") == {7: 1}
