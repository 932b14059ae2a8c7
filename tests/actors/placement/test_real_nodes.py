"""Remote children on the real event loop: threads, processes, traces, scripts and old releases."""

from __future__ import annotations

import asyncio
import contextlib
import os
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from holon_actors import (
    Actor,
    ActorFailed,
    ActorSystem,
    ConfigError,
    NodeUnreachable,
    ProcessDied,
    Remote,
    blocking,
)
from holon_actors.actors.kernel.inspection import holding
from holon_actors.actors.placement import decisions
from tests.actors.placement.kit import JOURNAL, Do, Work, Worker, handled
from tests.actors.test_tracing import tracing
from tests.support.last_release import (
    THIS_VERSION,
    Release,
)
from tests.support.waiting import until


@contextlib.asynccontextmanager
async def pair() -> AsyncIterator[tuple[ActorSystem, ActorSystem]]:
    """Yield a home that does not listen, and a host at `inproc://host`."""
    JOURNAL.clear()
    async with (
        ActorSystem("host", bind="inproc://host", labels="gpu", attach=False) as host,
        ActorSystem("home", ask_timeout=60) as home,
    ):
        yield home, host


@contextlib.asynccontextmanager
async def host_process(release: Release, *args: str) -> AsyncIterator[tuple[Any, str]]:
    pipes: Any = dict.fromkeys(("stdin", "stdout", "stderr"), asyncio.subprocess.PIPE)
    command = release.command("tests.actors.placement.host", *args)
    process = await asyncio.create_subprocess_exec(*command, env=release.environment, **pipes)
    try:
        assert process.stdout is not None
        yield process, (await process.stdout.readline()).decode().strip()
    finally:
        if process.returncode is None:
            process.kill()
        await process.communicate()


@pytest.mark.slow
@pytest.mark.parametrize("dispatcher", ["loop", "thread"])
async def test_a_move_hands_back_each_message_once(dispatcher: str) -> None:
    async with pair() as (home, host), ActorSystem("next", attach=False, bind="inproc://next"):
        spec = Remote("inproc://host", "inproc://next", dispatcher=dispatcher)
        ref = home.spawn(Worker, dispatcher=spec)
        assert await ref.ask(Do("locate")) == [os.getpid(), dispatcher == "loop", ["gpu"]]
        ref.tell(Do("stash", argument=True))
        ref.tell(Work(0))
        ref.tell(Do("stash", argument=False))
        for number in range(1, 5_000):
            ref.tell(Work(number))
        ref.tell(Do("raise", "no"))
        await ref.ask(Work(5_000))
        asks = [ref.ask_future(Work(number)) for number in range(5_001, 9_000)]
        await asyncio.wrap_future(asks[500])
        await host.shutdown(30)
        await asyncio.gather(*map(asyncio.wrap_future, asks))
        assert await ref.ask(Work(9_000)) == "next"
        assert handled() == [*range(9_001)]


@pytest.mark.parametrize("dispatcher", ["loop", "thread"])
async def test_a_trace_continues_on_the_host(dispatcher: str) -> None:
    async with pair() as (home, host):
        ref = home.spawn(
            Worker, name="w", dispatcher=Remote("inproc://host", dispatcher=dispatcher)
        )
        await ref.ask(Work(0))

        class Asker(Actor):
            async def receive(self, message: Any, sender: Any) -> Any:
                ref.tell(Do("count"))
                return await ref.ask(message)

        with tracing(home) as at_home, tracing(host) as on_host:
            await home.spawn(Asker).ask(Work(1))
            await until(lambda: len(on_host) == 2)
        [above] = at_home
        assert [span.name for span in on_host] == ["Worker Do", "Worker Work"]
        assert {(span.trace_id, span.parent_id) for span in on_host} == {
            (above.trace_id, above.span_id)
        }
        assert await ref.ask(Do("count")) == 2


async def test_a_paused_actor_takes_single_steps() -> None:
    async with pair() as (home, _):
        ref: Any = home.spawn(Worker, dispatcher=Remote("inproc://host"))
        await ref.ask(Work(0))
        holding.hold(ref)
        first = ref.ask_future(Work(1))
        ref.tell(Work(2))
        assert ref.handle_next() == Work(1)
        assert (await asyncio.wrap_future(first), ref.depth) == ("host", 1)


class Spawner(Actor):
    def receive(self, message: Any, sender: Any) -> None:
        self.spawn(Worker, dispatcher=Remote("inproc://host"))


@pytest.mark.system
async def test_an_instance_runs_in_a_process_of_its_host_without_children() -> None:
    async with pair() as (home, _):
        failures: list[ActorFailed] = []
        home.events.subscribe(ActorFailed, failures.append)
        ref = home.spawn(Worker, name="w", dispatcher=Remote("inproc://host", dispatcher="process"))
        assert await ref.ask(Do("identify")) == [ref, home.lookup("/user"), "/user/w", "host"]
        pid, _, labels = await ref.ask(Do("locate"))  # type: ignore[misc]
        assert (pid != os.getpid(), labels) == (True, ["gpu"])
        ref.tell(Do("stash", argument=True))
        stashed = ref.ask_future(Work(1))
        await ref.ask(Do("count"))
        os.kill(pid, 9)
        assert await asyncio.wrap_future(stashed) == "host"
        assert [type(each.error) for each in failures] == [ProcessDied]
        with pytest.raises(ConfigError, match="cannot have children"):
            await ref.ask(Do("spawn", {}))
        with pytest.raises(ConfigError, match="cannot be Remote"):
            await home.spawn(Spawner, dispatcher="process").ask("spawn")


@pytest.mark.system
async def test_an_actor_survives_the_kill_of_its_host() -> None:
    async with (
        host_process(THIS_VERSION) as (first, first_url),
        host_process(THIS_VERSION) as (second, second_url),
    ):

        def use() -> None:
            with blocking.ActorSystem("home", ask_timeout=60) as home:
                ref = home.spawn(Worker, dispatcher=Remote(first_url, second_url))
                by_pid = {first.pid: second, second.pid: first}
                pid = ref.ask(Do("locate"))[0]  # type: ignore[index]
                pending = ref.ref.ask_future(Do("defer"))
                ref.ask(Do("count"))
                os.kill(pid, 9)
                assert isinstance(pending.exception(60), NodeUnreachable)
                assert ref.ask(Do("locate"))[0] == by_pid[pid].pid  # type: ignore[index]

        await asyncio.to_thread(use)


@pytest.mark.matrix
@pytest.mark.system
@pytest.mark.parametrize("is_upgrade", [True, False])
async def test_actors_move_between_hosts_of_both_versions(
    previous_release: Release, is_upgrade: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(decisions, "PROBATION_S", 0.0)
    before, after = (
        (previous_release, THIS_VERSION) if is_upgrade else (THIS_VERSION, previous_release)
    )
    async with (
        ActorSystem("home", bind="tcp://127.0.0.1:0", attach=False, ask_timeout=60) as home,
        host_process(before, f"tcp://{home.endpoint}") as (first, first_url),
    ):
        refs = [home.spawn(Worker, dispatcher=Remote(rebalance=True)) for _ in range(2)]
        await asyncio.gather(*(ref.ask(Work(0)) for ref in refs))
        async with host_process(after, first_url) as (second, second_url):
            async with asyncio.timeout(60):
                while second_url not in {actor.node for actor in home.snapshot()}:
                    await asyncio.gather(*(ref.ask(Work(1, 0.05)) for ref in refs))
            asks = asyncio.gather(*(ref.ask(Work(1, 0.01)) for ref in refs * 30))
            await first.communicate(b"")
            await asks
            assert [(await ref.ask(Do("locate")))[0] for ref in refs] == [second.pid] * 2
            assert (home.statistics().failures, home.statistics().dead_letters) == (0, 0)
            await home.shutdown()


@pytest.mark.full
@pytest.mark.system
async def test_an_older_home_moves_its_actor_between_newer_hosts(previous_release: Release) -> None:
    async with (
        host_process(THIS_VERSION) as (first, first_url),
        host_process(THIS_VERSION) as (second, second_url),
    ):
        hosts = {first.pid: first, second.pid: second}
        command = previous_release.command("tests.actors.placement.old_home", first_url, second_url)
        pipes: Any = dict.fromkeys(("stdin", "stdout"), asyncio.subprocess.PIPE)
        home = await asyncio.create_subprocess_exec(
            *command, env=previous_release.environment, **pipes
        )
        try:
            while hosts:
                home.stdin.write(b"where\n")
                pid, failures = map(int, (await home.stdout.readline()).split())
                assert failures == 0
                assert await hosts.pop(pid).communicate(b"") == (b"", b"")
        finally:
            await home.communicate(b"")


@pytest.mark.matrix
@pytest.mark.system
@pytest.mark.parametrize("dispatcher", ["loop", "thread", "process"])
async def test_deferred_replies_and_pipes_finish_before_a_move(dispatcher: str) -> None:
    async with pair() as (home, host), ActorSystem("next", attach=False, bind="inproc://next"):
        spec = Remote("inproc://host", "inproc://next", dispatcher=dispatcher)
        ref = home.spawn(Worker, dispatcher=spec)
        asks = [ref.ask_future(Do("fetch", 0.3)) for _ in range(5)]
        await ref.ask(Do("count"))
        assert (await host.shutdown(30)).abandoned == ()
        assert [await asyncio.wrap_future(ask) for ask in asks] == ["host"] * 5
        assert await ref.ask(Work(1)) == "next"


SCRIPT = """
import asyncio, subprocess, sys
from holon_actors import Actor, ActorSystem, AskTimeout, Remote, message, remotable

@message
class Ping:
    number: int

@remotable
class Echo(Actor):
    def receive(self, message, sender):
        return Ping(message.number + 1)

async def serve():
    async with ActorSystem("host", bind="tcp://127.0.0.1:0", attach=False) as system:
        print(f"tcp://{system.endpoint}", flush=True)
        await asyncio.to_thread(sys.stdin.read)

async def call(module):
    code = f"import asyncio, {module}; asyncio.run({module}.serve())"
    command = [sys.executable, *(["other.py"] if module == "other" else ["-c", code])]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as host:
        async with ActorSystem() as system:
            url = host.stdout.readline().decode().strip()
            ref = system.spawn(Echo, dispatcher=Remote(url))
            if module == "other":
                ref.stop(drain=True)  # which waits until the host has answered
                await ref.wait_stopped()
            else:
                print(await ref.ask(Ping(1), 60))

if __name__ == "__main__":
    asyncio.run(call(sys.argv[1]) if sys.argv[1:] else serve())
"""


@pytest.mark.system
def test_a_class_of_a_script_is_found_in_the_same_file_only(tmp_path: Path) -> None:
    for name in ("app.py", "other.py"):
        (tmp_path / name).write_text(SCRIPT)

    def run(module: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "app.py", module]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)

    assert run("app").stdout == "Ping(number=2)\n"
    assert "has not imported the class" in run("other").stderr


TWO_SCRIPTS = """
import app, other
from holon_actors.actors.remote.spawning import find_hosted
from holon_transports.codec.registry import REGISTRY

for script in ("app", "other"):
    print(find_hosted(f"__main__({script}).Echo"), REGISTRY.find("__main__.Ping"))
"""


@pytest.mark.system
def test_a_host_does_not_guess_which_of_two_scripts_has_sent_a_message(tmp_path: Path) -> None:
    for name in ("app.py", "other.py"):
        (tmp_path / name).write_text(SCRIPT)
    command = [sys.executable, "-c", TWO_SCRIPTS]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
    assert done.stdout.splitlines() == [
        "<class 'app.Echo'> <class 'app.Ping'>",
        "<class 'other.Echo'> None",
    ]


@pytest.mark.system
def test_nodes_without_remote_children_import_nothing_for_them() -> None:
    code = """
import asyncio, sys
from holon_actors import ActorSystem

async def main():
    async with ActorSystem("a", bind="inproc://a"), ActorSystem("b", bind="inproc://b") as b:
        await b.cluster.join("inproc://a", 60)

asyncio.run(main())
print([name for name in sys.modules if "actors.placement" in name or "_guest_cell" in name])
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout == "[]\n"


async def test_the_endpoint_of_a_system_names_it_as_a_host() -> None:
    async with pair() as (home, host):
        assert host.endpoint is not None
        ref: Any = home.spawn(Worker, dispatcher=Remote(host.endpoint))
        assert await ref.ask(Work(0)) == "host"


def test_an_endpoint_is_kept_as_a_url() -> None:
    spec = Remote("127.0.0.1:7400", "[::1]:7400", "ipc:%2Frun%2Fa.sock", "sim:a")
    assert spec.nodes == (
        "tcp://127.0.0.1:7400",
        "tcp://[::1]:7400",
        "ipc:///run/a.sock",
        "sim://a",
    )
