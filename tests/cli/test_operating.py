"""Server commands in real processes: blocked event loops, SIGHUP, limits and their exit."""

from __future__ import annotations

import asyncio
import fcntl
import io
import json
import os
import resource
import signal
import ssl
import sys
import termios

import aiohttp
import grpc
import psutil
import pytest

from holon_actors.cli.options.tokens import tokens_of
from holon_actors.cli.servers.logs import notice
from holon_actors.errors import ConfigError
from holon_actors.serving.bearer_tokens import BearerTokens
from tests.cli.conftest import START
from tests.cli.test_processes import Served
from tests.integrations.grpc.certificates import make_certificates
from tests.support.waiting import until
from tests.support.web import get

pytestmark = pytest.mark.system

SOURCE = """
import os, time
from holon_actors import flow

@flow
async def who() -> dict:
    return {{"pid": os.getpid(), "release": {release}}}

@flow(http=True)
async def block() -> int:
    with open("blocked", "a") as file:
        file.write(f"{{os.getpid()}}\\n")
    while not os.path.exists("go on"):
        time.sleep(0.01)
    return os.getpid()

@flow
async def nap() -> int:
    time.sleep(0.25)
    return os.getpid()
"""
JOB = """
@flow(durable=True)
async def job() -> int:
    return await block()
"""
WATCHED = "--http 0 --health 0 --processes 1 --watchdog-timeout 2s"


@pytest.fixture
def start(start_holon, write, environment, tmp_path_factory):
    environment["XDG_RUNTIME_DIR"] = str(tmp_path_factory.mktemp("run"))
    started = []

    def start(words: str, source: str = SOURCE, **options) -> Served:
        write("app.py", source.format(release=1))
        started.append(start_holon(*words.split(), "--json", **options))
        return Served(started[-1], write)

    yield start
    write("go on", "")
    for process in started:
        process.terminate()
        process.wait(60)


async def health(served: Served) -> tuple[int, str]:
    return await asyncio.to_thread(get, f"{served.facts['health']}/healthz")


async def test_a_blocked_process_is_replaced_and_its_stack_is_logged(start) -> None:
    served = start(f"serve app.py {WATCHED}")
    (pid,) = served.facts["pids"]
    with pytest.raises(aiohttp.ClientError):
        await served.post("/block")
    log = await served.logged("replacing it")
    assert f"process {pid} has been blocked" in log
    assert 'app.py", line' in log
    assert "in block" in log
    assert (await served.post("/who"))["pid"] != pid


@pytest.mark.full
async def test_a_process_that_works_off_many_blocking_calls_is_kept(start) -> None:
    served = start(f"serve app.py {WATCHED}")
    pids = await asyncio.gather(*(served.post("/nap") for _ in range(16)))
    assert set(pids) == set(served.facts["pids"])


@pytest.mark.full
async def test_a_blocked_process_with_a_lease_fails_healthz_and_survives_a_reload(start, tmp_path):
    served = start(f"serve app.py {WATCHED} --store jobs.db --lease 5s", SOURCE + JOB)
    (pid,) = served.facts["pids"]
    job = asyncio.ensure_future(served.post("/job", Prefer="wait=60"))
    await served.logged("is replaced once its lease is no longer renewed")
    await served.reload((SOURCE + JOB).format(release=22))
    assert (await served.post("/who"))["release"] == 22
    status, text = await health(served)
    assert (status, text.startswith(f"process {pid} has been blocked")) == (503, True)
    served.write("go on", "")
    assert await job == pid
    assert (tmp_path / "blocked").read_text() == f"{pid}\n"


@pytest.mark.full
async def test_a_blocked_server_does_not_hold_up_a_restart_for_changed_code(start, tmp_path):
    served = start("serve app.py --http 0 --reload --drain-timeout 0.1s")
    call = asyncio.ensure_future(served.post("/block"))
    await until((tmp_path / "blocked").exists)
    served.write("app.py", SOURCE.format(release=22))
    await served.logged("in block")
    with pytest.raises(aiohttp.ClientError):
        await call
    assert (await Served(served.process, served.write).post("/who"))["release"] == 22


@pytest.mark.full
async def test_a_reload_follows_a_switched_link_and_keeps_the_store(
    start_holon, environment, tmp_path
) -> None:
    for release in (1, 2):
        (tmp_path / f"r{release}").mkdir()
        (tmp_path / f"r{release}/app.py").write_text(SOURCE.format(release=release))
    (tmp_path / "current").symlink_to("r1")
    words = ["serve", "app.py", "--http", "0", "--processes", "1", "--store", "jobs.db", "--json"]
    shell = ["sh", "-c", 'cd current && exec "$@"', "sh", sys.executable, "-c", START, *words]
    served = Served(start_holon(executable_and_args=shell), None)
    (tmp_path / "next").symlink_to("r2")
    (tmp_path / "next").replace(tmp_path / "current")
    served.process.stderr.close()  # as when a log shipper has died
    served.process.send_signal(signal.SIGHUP)
    await until(lambda: not psutil.pid_exists(served.facts["pids"][0]), 60)
    assert (await served.post("/who"))["release"] == 2
    assert [path.parent.name for path in tmp_path.glob("r*/jobs.db")] == ["r1"]
    served.process.terminate()
    assert await asyncio.to_thread(served.process.wait, 60) == 0


def test_a_notice_that_interrupts_a_write_to_stderr_is_not_lost(monkeypatch, tmp_path) -> None:
    class Interrupted(io.FileIO):
        def write(self, data):
            count = super().write(data)
            if bytes(data) == b"first\n":
                notice("second")  # as a signal handler would
            return count

    raw = Interrupted(tmp_path / "stderr", "w")
    stderr = io.TextIOWrapper(io.BufferedWriter(raw), line_buffering=True)
    with stderr, monkeypatch.context() as patch:
        patch.setattr("sys.stderr", stderr)
        notice("first")
    assert (tmp_path / "stderr").read_text() == "first\nsecond\n"


def as_a_service() -> None:
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, 1000))


@pytest.mark.full
@pytest.mark.matrix
@pytest.mark.parametrize(
    "words", ["coordinator --bind tcp://127.0.0.1:0", "worker app.py --store jobs.db"]
)
async def test_a_server_raises_its_file_limit_survives_sighup_and_logs_only_json(start, words):
    served = start(f"{words} --log-format json", preexec_fn=as_a_service)
    if hasattr(resource, "prlimit"):
        assert resource.prlimit(served.process.pid, resource.RLIMIT_NOFILE) == (1000, 1000)
    served.process.send_signal(signal.SIGHUP)
    log = await served.logged("SIGHUP: continuing")
    served.process.terminate()
    log += await served.logged("draining")
    assert await asyncio.to_thread(served.process.wait, 60) == 0
    assert all(json.loads(line)["level"] for line in log.splitlines())


@pytest.mark.full
async def test_a_server_shuts_down_gracefully_when_its_terminal_closes(start) -> None:
    def in_the_terminal() -> None:
        signal.signal(signal.SIGHUP, signal.SIG_DFL)
        fcntl.ioctl(0, termios.TIOCSCTTY, 0)

    window, terminal = os.openpty()
    served = start("node app.py --port 0", stdin=terminal, preexec_fn=in_the_terminal)
    os.close(terminal)
    os.close(window)
    await served.logged("draining")
    assert await asyncio.to_thread(served.process.wait, 60) == 0


THREADS = """
import asyncio, threading
from holon_actors.cli.servers import serving
serving._SILENT_S = serving._GRACE_MIN_S = 0.2

@flow
async def poll(in_pool: bool) -> None:
    if in_pool:
        asyncio.get_running_loop().run_in_executor(None, threading.Event().wait)
    else:
        threading.Thread(target=threading.Event().wait, name="poller").start()
"""


@pytest.mark.full
@pytest.mark.matrix
@pytest.mark.parametrize(("in_pool", "name"), [(False, "poller"), (True, "_0")])
async def test_a_thread_delays_the_exit_only_until_the_drain_timeout(start, in_pool, name) -> None:
    served = start("serve app.py --http 0 --drain-timeout 0.1s --log-format json", SOURCE + THREADS)
    await served.post("/poll", in_pool)
    served.process.terminate()
    last = json.loads((await served.logged("exiting, although")).splitlines()[-1])
    assert (last["level"], name in last["message"]) == ("error", True)
    assert await asyncio.to_thread(served.process.wait, 60) == 1


@pytest.mark.full
async def test_http_and_grpc_follow_renewed_certificates_and_authorities(start, tmp_path) -> None:
    for name in ("old", "new"):
        (tmp_path / name).mkdir()
        make_certificates(tmp_path / name)
    (tmp_path / "tls").symlink_to("old")
    files = "--tls-cert tls/server.pem --tls-key tls/server.key --tls-clients tls/ca.pem"
    served = start(f"serve app.py --http 0 --grpc 0 {files}")

    async def accepted(client: str, server: str) -> list[bool]:
        paths = f"{server}/ca.pem", f"{client}/client.key", f"{client}/client.pem"
        found = [tmp_path / path for path in paths]
        return [await over_http(served, *found), await over_grpc(served, *found)]

    assert await accepted("old", "old") == [True, True]
    (tmp_path / "old/server.key").write_bytes((tmp_path / "new/server.key").read_bytes())
    assert await accepted("old", "old") == [True, True]
    await served.logged("keeping the old TLS files")
    (tmp_path / "next").symlink_to("new")
    (tmp_path / "next").replace(tmp_path / "tls")
    assert await accepted("new", "new") == [True, True]
    assert await accepted("old", "new") == [False, False]
    served.process.terminate()
    assert await asyncio.to_thread(served.process.wait, 60) == 0


async def over_http(served: Served, authority, key, certificate) -> bool:
    context = ssl.create_default_context(cafile=authority)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_cert_chain(certificate, key)
    try:
        async with (
            aiohttp.ClientSession() as http,
            http.post(f"{served.facts['http']}/who", ssl=context) as response,
        ):
            return response.status == 200
    except aiohttp.ClientError:
        return False


async def over_grpc(served: Served, *files) -> bool:
    credentials = grpc.ssl_channel_credentials(*(path.read_bytes() for path in files))
    async with grpc.aio.secure_channel(served.facts["grpc"], credentials) as channel:
        try:
            await channel.unary_unary("/grpc.health.v1.Health/Check")(b"", timeout=60)
        except grpc.aio.AioRpcError:
            return False
    return True


@pytest.mark.parametrize(
    ("text", "tokens"),
    [
        ("a\r\n\r\n b, c\n", ["a", "b", "c"]),
        ("# until May, for billing\na\n", ["a"]),
        ("#a,b c\n", ["#a", "b c"]),
        ("# one\n# two", []),
    ],
)
def test_commas_and_lines_separate_tokens_and_a_comment_is_none(text, tokens) -> None:
    assert tokens_of(text) == tokens


def test_a_token_that_no_client_can_send_is_rejected_without_being_shown() -> None:
    assert BearerTokens(["from-a-file\n"]).accept("Bearer from-a-file")
    with pytest.raises(ConfigError, match="line break") as raised:
        BearerTokens(["first\nsecond"])
    assert "second" not in str(raised.value)


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ("--http 0 --watchdog-timeout 1m", "--watchdog-timeout needs --processes"),
        ("--http 0 --processes 1 --watchdog-timeout 1s", "at least 2s"),
        ("--grpc 0 --cors-credentials", "--cors-credentials needs --http"),
        ("--http 0 --cors-credentials --cors *", "--cors-credentials"),
        ("--http nowhere", "is not a port"),
        ("--unknown", "--unknown"),
    ],
)
def test_an_error_at_the_start_is_a_record_of_a_json_log(holon, write, options, text) -> None:
    write("app.py", SOURCE.format(release=1))
    ended = holon("serve", "app.py", *options.split(), "--log-format=json")
    record = json.loads(ended.err)
    assert (ended.code, record["level"], text in record["message"]) == (2, "error", True)
