"""A fork waits for Holon's loops and locks, and a forked flow can use resources."""

from __future__ import annotations

import asyncio
import logging
import os
import subprocess
import sys
import threading
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from holon_transports.codec.stored import REGISTRY_LOCK

from holon_actors import blocking, flow, needs, resource
from holon_actors.util import forks
from holon_actors.util.flow_warnings import warn_once
from tests.support.forks import in_fork

pytestmark = [pytest.mark.system, pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")]


def wait_for_fork_to_start() -> None:
    while not forks._forks:
        os.sched_yield()


def test_a_fork_waits_for_a_thread_that_changes_the_registry() -> None:
    is_held = threading.Event()

    def hold() -> None:
        with REGISTRY_LOCK:
            is_held.set()
            wait_for_fork_to_start()

    def try_lock() -> bool:
        with ThreadPoolExecutor() as threads:
            return threads.submit(REGISTRY_LOCK.acquire, blocking=False).result()

    holder = threading.Thread(target=hold)
    holder.start()
    is_held.wait()
    assert in_fork(try_lock) == "True"
    holder.join()


def test_a_fork_happens_between_two_callbacks_of_a_loop() -> None:
    lock = threading.Lock()
    is_held = threading.Event()

    @flow
    async def hold(_: None) -> None:
        with lock:
            is_held.set()
            wait_for_fork_to_start()

    with blocking.Engine() as engine:
        # The engine's own short wait could end too early on a busy machine.
        loop = engine._loop
        assert loop._loop in forks._loops
        forks.pause_during_forks(loop._loop, loop._thread, owner="Engine", wait_s=30)
        holding = engine.future(hold, None)
        is_held.wait()
        assert in_fork(lock.locked) == "False"
        holding.result()


def test_a_fork_goes_on_if_the_loop_waits_for_it() -> None:
    @flow
    async def fork_in_thread(_: None) -> str:
        with ThreadPoolExecutor() as threads:
            return threads.submit(in_fork, lambda: "forked").result()

    with blocking.Engine() as engine:
        assert engine.execute(fork_in_thread, None) == "forked"


def test_the_caller_of_a_future_builds_the_check_of_its_input() -> None:
    @flow
    def double(number: int) -> int:
        return 2 * number

    may_go_on = threading.Event()
    with blocking.Engine() as engine:
        engine._loop._loop.call_soon_threadsafe(may_go_on.wait)
        doubled = engine.future(double, 2)
        is_built = "_coerce" in vars(double)
        may_go_on.set()
        assert is_built
        assert doubled.result() == 4


@pytest.mark.parametrize("is_open", [True, False])
def test_a_forked_flow_inherits_an_open_resource_and_opens_any_other(
    is_open: bool, caplog: pytest.LogCaptureFixture
) -> None:
    @resource
    async def connection() -> AsyncIterator[int]:
        await asyncio.sleep(0)
        yield os.getpid()

    @flow
    def is_own(_: None, owner: int = needs(connection)) -> bool:
        return owner == os.getpid()

    def use_twice() -> tuple[bool, bool, int]:
        return is_own(None), is_own(None), caplog.text.count("'connection'")

    warn_once.cache_clear()
    with blocking.Engine() as engine, caplog.at_level(logging.WARNING):
        if is_open:
            engine.prepare(is_own)
        outcome = engine.execute(flow(lambda _: in_fork(use_twice)), None)
    assert outcome == ("(False, False, 1)" if is_open else "(True, True, 0)")


LEAVES_A_FILE_OPEN = """
from holon_actors import flow

class Guest:
    def name(self):
        return "you"

@flow
def greet(guest: Guest) -> str:
    return f"hello {guest.name()}"

greeting = greet.retry(2)(Guest())
file = open("greetings", "w")
file.write(greeting)
"""


@pytest.mark.parametrize("arguments", [["greeter.py"], ["-c", "import greeter"]])
def test_the_hooks_of_forks_keep_no_file_of_a_program_open_at_its_exit(arguments, tmp_path):
    (tmp_path / "greeter.py").write_text(LEAVES_A_FILE_OPEN)
    subprocess.run([sys.executable, *arguments], cwd=tmp_path, check=True)
    assert (tmp_path / "greetings").read_text() == "hello you"


ACTOR_LEAVES_A_FILE_OPEN = """
from holon_actors import Actor, blocking, handler

greetings = open("greetings.txt", "w")

class Greeter(Actor):
    @handler
    def greet(self) -> None:
        greetings.write("hello you")

with blocking.ActorSystem() as system:
    system.spawn(Greeter).ask(Greeter.greet(), 30)
"""
FLOW_LEAVES_A_FILE_OPEN = """
from holon_actors import flow

greetings = open("greetings.txt", "w")

@flow
def greet() -> None:
    greetings.write("hello you")
"""


def test_a_script_with_registered_messages_flushes_the_file_that_it_leaves_open(tmp_path):
    subprocess.run([sys.executable, "-c", ACTOR_LEAVES_A_FILE_OPEN], cwd=tmp_path, check=True)
    assert (tmp_path / "greetings.txt").read_text() == "hello you"


def test_holon_run_flushes_a_file_that_the_module_of_its_flow_leaves_open(tmp_path):
    (tmp_path / "greeter.py").write_text(FLOW_LEAVES_A_FILE_OPEN)
    holon = [sys.executable, "-c", "from holon_actors.cli.main import main; main()"]
    subprocess.run([*holon, "run", "greeter.py"], cwd=tmp_path, check=True)
    assert (tmp_path / "greetings.txt").read_text() == "hello you"


CLEANS_UP_AT_THE_EXIT = """
from holon_actors import Actor, blocking, flow
from holon_actors.actors import ActorStopped, SystemNotRunning
from holon_actors.compat import thespian

@flow
def double(number: int) -> int:
    return 2 * number

class Service:
    def __init__(self):
        self.system = blocking.ActorSystem()
        self.actor = self.system.spawn(Actor)
        self.engine = blocking.Engine()
        self.thespian = thespian.ActorSystem()
        self.client = blocking.DurableEngine("jobs.db")

    def __del__(self):
        for call in (
            self.engine.stats,
            self.client.count,
            lambda: self.engine.future(double, 1).result(),
            lambda: self.actor.ask_future("hello").result(),
            lambda: self.system.spawn(Actor),
            lambda: self.system.spawn_pool(Actor, size=2),
        ):
            try:
                call()
            except (ActorStopped, SystemNotRunning):
                print("rejected")
        self.engine.shutdown()
        self.system.shutdown()
        self.thespian.shutdown()
        print("done")

service = Service()
"""


def test_a_finalizer_that_uses_the_blocking_api_does_not_hang_the_exit(tmp_path):
    program = tmp_path / "service.py"
    program.write_text(CLEANS_UP_AT_THE_EXIT)
    output = subprocess.check_output([sys.executable, program], cwd=tmp_path, text=True, timeout=60)
    assert output.split() == ["rejected"] * 6 + ["done"]
