"""The HTTP and gRPC benchmarks start real servers, check their answers and end them."""

import asyncio
import sys

import psutil
import pytest

from benchmarks.presence import absent
from benchmarks.process import measure
from benchmarks.serving_works import SERVING_WORKS
from benchmarks.work import Entrant
from benchmarks.workers._served_data import ORDER, PAIR
from benchmarks.workers._served_models import Order
from benchmarks.workers._server_process import ServerFailed, started
from benchmarks.workers.served_flows import http_client, server_command
from tests.support.waiting import until

pytestmark = pytest.mark.system

HOLON = [(work.name, work.entrants[0]) for work in SERVING_WORKS]
PEERS = {peer.system: (work.name, peer) for work in SERVING_WORKS for peer in work.entrants[1:]}
CASES = [pytest.param(*case, id=f"{case[0]}, {case[1].system}") for case in HOLON]
CASES += [pytest.param(*case, id=system) for system, case in PEERS.items()]

BUSY_CHILD = """
import signal, socket, time
while time.process_time() < 0.2:
    pass
listener = socket.create_server(("127.0.0.1", 0))
signal.pause()
"""
PARENT = f"import subprocess, sys; subprocess.run([sys.executable, '-c', {BUSY_CHILD!r}])"


@pytest.mark.full
@pytest.mark.parametrize(("work", "entrant"), CASES)
def test_a_server_answers_correctly_and_is_measured(work: str, entrant: Entrant) -> None:
    if missing := absent(entrant.worker, entrant.options):
        pytest.skip(f"{missing} is not installed")
    assert measure(work, entrant, 3, timeout_s=50) > 0


def test_an_order_has_twenty_fields() -> None:
    assert len(Order.model_fields) == len(ORDER) == 20


@pytest.mark.full
def test_a_wrong_result_or_status_fails_the_measurement() -> None:
    async def call(path: str, port: int) -> None:
        async with http_client(path, PAIR, 9, port) as calls:
            await calls[0]()

    with started(server_command("http", ())) as server:
        with pytest.raises(ServerFailed, match="wrong answer: b'8'"):
            asyncio.run(call("/add", server.port))
        with pytest.raises(ServerFailed, match="404"):
            asyncio.run(call("/unknown", server.port))


def test_a_server_that_ends_at_its_start_is_reported() -> None:
    command = [sys.executable, "-c", "raise SystemExit(3)"]
    with pytest.raises(ServerFailed, match="exit code 3"), started(command):
        pass


async def test_the_children_of_a_server_are_counted_and_ended_with_it() -> None:
    with started([sys.executable, "-c", PARENT]) as server:
        (child,) = server.process.children()
        assert server.cpu_s() >= 0.2
    assert not server.process.is_running()
    await until(lambda: _has_ended(child))


def _has_ended(process: psutil.Process) -> bool:
    try:
        return process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True
