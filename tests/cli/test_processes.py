"""`holon serve --processes`: real processes under load, reloaded and killed."""

from __future__ import annotations

import asyncio
import json
import os
import re
import signal
import socket
from collections import Counter
from contextlib import asynccontextmanager

import aiohttp
import psutil
import pytest

from holon_actors.cli.servers import process_group
from holon_actors.cli.servers.process_link import VARIABLE, ProcessLink
from holon_actors.integrations.grpc import GrpcCallError, GrpcClient
from tests.runtime.patience import LoopClock
from tests.support.waiting import until

pytestmark = pytest.mark.system

CALLERS = 64
SOURCE = """
import asyncio, os, pathlib
from holon_actors import flow

@flow(http=True)
async def who() -> dict:
    await asyncio.sleep(0.005)
    return {{"pid": os.getpid(), "release": {release}}}

@flow
def pay(cents: int) -> int:
    with open("payments", "a") as file:
        file.write(f"{{cents}}\\n")
    return os.getpid()

@flow(http=True)
async def hold(name: str) -> int:
    pathlib.Path(name).write_text(str(os.getpid()))
    while not os.path.exists("go on"):
        await asyncio.sleep(0.01)
    return {release}
"""
JOB = """
@flow(durable=True)
async def job(name: str) -> list[int]:
    return [await hold(name), (await who())["release"]]
"""


class Served:
    def __init__(self, process, write) -> None:
        self.process = process
        self.write = write
        self.facts = json.loads(process.stdout.readline())

    async def logged(self, text: str) -> str:
        """Return the log up to the next line with this text."""
        seen = ""
        while text not in seen:
            line = await asyncio.to_thread(self.process.stderr.readline)
            assert line, seen
            seen += line
        return seen

    async def reload(self, source: str, until_logged: str = "reloaded") -> str:
        self.write("app.py", source)
        self.process.send_signal(signal.SIGHUP)
        return await self.logged(until_logged)

    async def post(self, path: str, body=None, **headers):
        """Call on a connection of its own, so that the processes take turns."""
        async with (
            aiohttp.ClientSession() as http,
            http.post(self.facts["http"] + path, json=body, headers=headers) as response,
        ):
            assert response.status == 200
            return await response.json()

    async def metric(self, name: str, url: str = "http") -> float:
        async with aiohttp.ClientSession() as http, http.get(f"{self.facts[url]}/metrics") as page:
            return float(
                re.search(rf"^{re.escape(name)} (\S+)", await page.text(), re.MULTILINE)[1]
            )


@pytest.fixture
def serve(start_holon, write):
    started = []

    def serve(*options: str, source: str = SOURCE, processes: int = 2) -> Served:
        write("app.py", source.format(release=1))
        process = start_holon("serve", "app.py", "--processes", str(processes), "--json", *options)
        started.append(process)
        return Served(process, write)

    yield serve
    for process in started:
        if process.poll() is None:
            left = psutil.Process(process.pid).children(recursive=True)
            process.terminate()
            assert process.wait(60) == 0
            assert not any(each.is_running() for each in left)


class Load:
    def __init__(self) -> None:
        self.answers: Counter = Counter()
        self.last_pid: dict[int, int] = {}  # by caller
        self.releases: dict[int, int] = {}
        self.failures: list = []
        self.is_over = False

    async def run(self, caller: int, call) -> None:
        while not self.is_over:
            try:
                answer = await call()
            except (aiohttp.ClientError, GrpcCallError) as error:
                self.failures.append((self.last_pid.get(caller), repr(error)))
            else:
                self.answers[answer["pid"]] += 1
                self.last_pid[caller], self.releases[caller] = answer["pid"], answer["release"]

    async def all_have(self, release: int) -> None:
        await until(lambda: Counter(self.releases.values())[release] == CALLERS, 120)


@asynccontextmanager
async def load_on(served: Served, protocol: str = "http"):
    """Callers that keep their connections, and never retry."""
    load = Load()

    async def over_http(caller: int) -> None:
        async with aiohttp.ClientSession(served.facts["http"], raise_for_status=True) as http:

            async def call():
                async with http.post("/who") as response:
                    return await response.json()

            await load.run(caller, call)

    async def over_grpc(caller: int) -> None:
        async with GrpcClient(served.facts["grpc"]) as client:
            await load.run(caller, lambda: client.call("who", timeout=120))

    async with asyncio.TaskGroup() as tasks:
        for caller in range(CALLERS):
            tasks.create_task((over_http if protocol == "http" else over_grpc)(caller))
        try:
            await load.all_have(1)
            yield load
        finally:
            load.is_over = True


@pytest.mark.full
@pytest.mark.parametrize("protocol", ["http", "grpc"])
async def test_a_reload_under_load_loses_no_call(serve, protocol) -> None:
    age = ["--grpc-max-connection-age", "3s"] if protocol == "grpc" else []
    served = serve(f"--{protocol}", "0", *age)
    async with load_on(served, protocol) as load:
        await served.reload(SOURCE.format(release=22))
        await load.all_have(22)
    assert load.failures == []
    await until(lambda: not any(map(psutil.pid_exists, served.facts["pids"])), 60)


async def test_a_killed_process_is_replaced_and_only_its_callers_notice(serve) -> None:
    served = serve("--http", "0")
    killed, other = served.facts["pids"]
    async with load_on(served) as load:
        assert set(load.last_pid.values()) == {killed, other}
        os.kill(killed, signal.SIGKILL)
        await served.logged(f"process {killed} ended with signal 9")
        await until(lambda: killed not in load.last_pid.values())
    assert {pid for pid, _ in load.failures} <= {killed}
    while (await served.post("/who"))["pid"] == other:
        pass
    assert await served.metric("holon_serve_process_restarts_total") == 1


@pytest.mark.full
async def test_code_that_fails_to_start_leaves_the_old_processes_serving(serve) -> None:
    served = serve("--http", "0")
    log = await served.reload("raise RuntimeError('broken release')", "the old processes go on")
    assert "broken release" in log
    assert {(await served.post("/who"))["pid"] for _ in range(4)} == set(served.facts["pids"])


@pytest.mark.full
async def test_a_call_in_flight_at_a_reload_ends_with_the_old_code(serve, tmp_path) -> None:
    served = serve("--http", "0")
    held = asyncio.gather(served.post("/hold", "a"), served.post("/hold", "b"))
    await until(lambda: (tmp_path / "a").exists() and (tmp_path / "b").exists())
    await served.reload(SOURCE.format(release=22), "reloading")
    while (await served.post("/who"))["release"] == 1:
        pass
    served.write("go on", "")
    assert await held == [1, 1]


@pytest.mark.full
async def test_at_a_reload_a_job_ends_its_step_and_goes_on_with_the_new_code(serve, tmp_path):
    source = SOURCE + JOB
    served = serve("--http", "0", "--store", "jobs.db", source=source, processes=1)
    job = asyncio.ensure_future(served.post("/job", "a", Prefer="wait=60"))
    await until((tmp_path / "a").exists)
    await served.reload(source.format(release=22), "reloading")
    while (await served.post("/who"))["release"] == 1:
        pass
    served.write("go on", "")
    assert await job == [1, 22]


@pytest.mark.full
async def test_keys_and_counts_hold_across_processes_and_reloads(serve, tmp_path) -> None:
    served = serve("--http", "0", "--health", "0")
    paid = 'holon_flow_calls_total{flow="pay",code="ok"}'
    key = {"Idempotency-Key": "k"}
    assert len({await served.post("/pay", 5, **key) for _ in range(4)}) == 1
    assert await served.metric(paid) == await served.metric(paid, "health") == 4
    await served.reload(SOURCE.format(release=22))
    assert await served.post("/pay", 5, **key) in served.facts["pids"]
    assert (tmp_path / "payments").read_text() == "5\n"
    assert await served.metric(paid) == 5


@pytest.mark.full
async def test_a_sigterm_to_all_processes_at_once_lets_calls_finish(serve, tmp_path) -> None:
    served = serve("--http", "0")
    held = asyncio.ensure_future(served.post("/hold", "a"))
    await until((tmp_path / "a").exists)
    for pid in (served.process.pid, *served.facts["pids"]):
        os.kill(pid, signal.SIGTERM)
    await served.logged("draining")
    served.write("go on", "")
    assert (await held, await asyncio.to_thread(served.process.wait, 60)) == (1, 0)


@pytest.mark.full
async def test_a_process_drains_at_a_sigterm_as_soon_as_it_has_reported_ready(
    start_holon, write, environment
) -> None:
    write("app.py", SOURCE.format(release=1))
    (ours, theirs), (channel, their_channel) = socket.socketpair(), socket.socketpair()
    with theirs, channel, their_channel:
        shared = theirs.fileno(), their_channel.fileno()
        environment[VARIABLE] = ",".join(map(str, (*shared, 0, 0)))
        process = start_holon("serve", "app.py", "--http", "0", "--processes", "1", pass_fds=shared)
        counted = asyncio.Event()

        async def ready(flows) -> None:
            process.terminate()
            await counted.wait()  # the signal comes before the response

        async def note_counts(readings) -> None:
            counted.set()

        link = ProcessLink({"ready": ready, "counted": note_counts})
        await link.open(ours)
        code = await asyncio.to_thread(process.wait, 120)
        link.close()
    assert (code, counted.is_set(), process.stderr.read()) == (0, True, "")


SLOW_SECOND = """
import time
if os.path.exists("first"):
    pathlib.Path("second").touch()
    while not os.path.exists("go on"):
        time.sleep(0.01)
pathlib.Path("first").touch()
"""


@pytest.mark.full
async def test_no_request_is_answered_until_all_processes_are_ready(start_holon, write, tmp_path):
    write("app.py", SOURCE.format(release=1) + SLOW_SECOND)
    process = start_holon("serve", "app.py", "--http", "0", "--processes", "2")
    await until((tmp_path / "second").exists, 60)
    server = psutil.Process(process.pid)
    (listener,) = (getattr(server, "net_connections", None) or server.connections)("tcp")
    async with aiohttp.ClientSession(f"http://127.0.0.1:{listener.laddr.port}") as http:
        probe = asyncio.ensure_future(http.get("/readyz"))
        answered, _ = await asyncio.wait([probe], timeout=0.3)
        write("go on", "")
        async with await probe as response:
            assert (answered, response.status) == (set(), 200)
    process.terminate()
    assert await asyncio.to_thread(process.wait, 60) == 0


@pytest.mark.full
async def test_a_process_that_is_killed_during_the_drain_is_logged(serve, tmp_path) -> None:
    served = serve("--http", "0", processes=1)
    (pid,) = served.facts["pids"]
    held = asyncio.ensure_future(served.post("/hold", "a"))
    await until((tmp_path / "a").exists)
    served.process.terminate()
    await served.logged("draining")
    os.kill(pid, signal.SIGKILL)
    await served.logged(f"process {pid} ended with signal 9")
    with pytest.raises(aiohttp.ClientError):
        await held
    await asyncio.to_thread(served.process.wait, 60)


async def test_the_processes_end_when_the_supervising_one_is_killed(serve) -> None:
    served = serve("--http", "0")
    processes = [psutil.Process(pid) for pid in served.facts["pids"]]
    served.process.kill()
    served.process.wait()

    def has_ended(process: psutil.Process) -> bool:
        try:
            return process.status() == psutil.STATUS_ZOMBIE
        except psutil.NoSuchProcess:
            return True

    await until(lambda: all(map(has_ended, processes)), 60)


@pytest.mark.full
def test_a_file_that_cannot_be_loaded_is_reported_once(start_holon, write) -> None:
    write("app.py", "raise RuntimeError('broken release')")
    codes = []
    for options in ([], ["--processes", "2"]):
        process = start_holon("serve", "app.py", "--http", "0", "--json", *options)
        out, error = process.communicate(timeout=120)
        assert (out, "broken release" in json.loads(error)["error"]["message"]) == ("", True)
        codes.append(process.returncode)
    assert codes[0] == codes[1] != 0


@pytest.mark.matrix
@pytest.mark.parametrize(
    ("options", "text"),
    [
        ("--processes 2 --http 0 --mesh 0", "--processes does not work with --mesh"),
        ("--http 0 --proto-lock x", "--proto-lock needs --grpc"),
        ("--grpc 0 --root-path /api", "--root-path needs --http"),
        ("--mesh 0 --authenticate app.py:who", "--authenticate needs --http or --grpc"),
        ("--http 0 --authenticate app.py", "write FILE:NAME"),
        ("--http 0 --trusted-proxies proxy", "trusted_proxies"),
    ],
)
def test_an_option_that_would_have_no_effect_is_an_error(start_holon, write, options, text) -> None:
    write("app.py", SOURCE.format(release=1))
    process = start_holon("serve", "app.py", *options.split())
    _, error = process.communicate(timeout=120)
    assert (process.returncode, text in error) == (2, True), error


@pytest.mark.full
async def test_new_connections_avoid_a_process_that_is_blocked(serve) -> None:
    served = serve("--http", "0")
    blocked, other = served.facts["pids"]
    os.kill(blocked, signal.SIGSTOP)
    calls, in_a_row = [], 0
    try:
        while in_a_row < 4:  # until it is noticed, every second call waits
            calls.append(asyncio.ensure_future(served.post("/who")))
            done, _ = await asyncio.wait(calls[-1:], timeout=1)
            in_a_row = in_a_row + 1 if done else 0
    finally:
        os.kill(blocked, signal.SIGCONT)
    assert [each["pid"] for each in await asyncio.gather(*calls)][-4:] == [other] * 4


async def test_a_stop_while_a_connection_waits_for_the_first_process_leaves_no_timer(monkeypatch):
    monkeypatch.setattr(process_group, "_RETRY_S", 3600.0)
    clock = LoopClock()
    errors = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        distributor = process_group.Distributor(listener)
        with socket.create_connection(listener.getsockname()):
            await until(lambda: distributor._held)
            distributor.close()
    clock.skip(3600)
    await asyncio.sleep(0.001)
    assert errors == []
