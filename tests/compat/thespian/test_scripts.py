"""Whole programs in one file, whose classes no other process can import."""

from __future__ import annotations

import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from textwrap import dedent

import psutil
import pytest

from tests.support.waiting import until

pytestmark = pytest.mark.system

START = """
import asyncio, dataclasses, enum, logging, multiprocessing, os, signal, sys, threading
from holon_actors.compat.thespian import *

FORK = {"Process Startup Method": "fork"}
SPAWN = {"Process Startup Method": "spawn"}

class Caller(Actor):
    def receiveMessage(self, msg, sender):
        if callable(msg):
            self.send(sender, msg())
        elif isinstance(msg, ActorExitRequest):
            open("exited", "w").close()

def start(capabilities=SPAWN, **options):
    system = ActorSystem("multiprocTCPBase", capabilities, **options)
    actor = system.createActor(Caller)
    return lambda message: system.ask(actor, message, 30)
"""


def run(directory: Path, code: str, status: int = 0) -> subprocess.CompletedProcess[str]:
    script = directory / "program.py"
    script.write_text(START + dedent(code))
    result = subprocess.run(
        [sys.executable, script],
        cwd=directory,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert result.returncode == status, result.stderr
    return result


@pytest.mark.parametrize("capabilities", ["None", "FORK"])
def test_each_process_keeps_the_state_of_its_classes(tmp_path: Path, capabilities: str) -> None:
    code = f"""
        numbers = iter(range(1, 99))

        class Color(enum.Enum):
            RED = 1

        class Ticket:
            punched = 0
            def __init__(self):
                self.number = next(numbers)
            def __call__(self):
                Ticket.punched += 1
                return self, Ticket.punched, Color.RED

        class Refusal(Exception):
            count = 0

        def refuse():
            Refusal.count += 1
            raise Refusal

        ask = start({capabilities})
        for expected in (1, 2, 3):
            ticket, punched, color = ask(Ticket())
            assert (type(ticket), punched, color) == (Ticket, expected, Color.RED)
        assert (Ticket.punched, next(numbers)) == (0, 4)
        assert (type(ask(refuse).error), Refusal.count) == (Refusal, 0)

        class Ticket:
            def __call__(self):
                return self, "defined again"

        ticket, text = ask(Ticket())
        assert (type(ticket), text) == (Ticket, "defined again")
    """
    run(tmp_path, code)


def test_an_actor_sees_what_the_program_changes_in_a_message_class(tmp_path: Path) -> None:
    code = """
        @dataclasses.dataclass
        class Quote:
            amount: int
            rate = 0
            fees = []
            def __call__(self):
                return self.rate, sum(self.fees), tax, describe()

        ask = start()
        for tax in (1, 2, 3):
            Quote.rate = tax
            Quote.fees[:] = [tax]
            def describe(text=str(tax)):
                return text
            assert ask(Quote(1)) == (tax, tax, tax, str(tax))
    """
    run(tmp_path, code)


def test_an_actor_passes_on_the_programs_changes_of_a_class_but_not_its_own(tmp_path: Path) -> None:
    code = """
        class Quote:
            rate = 0
            relayed = 0
            def __call__(self):
                return self.rate, self.relayed

        class Relay(ActorTypeDispatcher):
            child = None
            def receiveMsg_Quote(self, quote, sender):
                self.asker = sender
                self.child = self.child or self.createActor(Caller)
                self.send(self.child, quote)
                Quote.relayed += 1
            def receiveMsg_tuple(self, reply, sender):
                self.send(self.asker, reply)

        system = ActorSystem("multiprocTCPBase", SPAWN)
        relay = system.createActor(Relay)
        for rate in (1, 2, 3, 1):
            Quote.rate = rate
            assert system.ask(relay, Quote(), 30) == (rate, 0)
    """
    run(tmp_path, code)


@pytest.mark.parametrize("method", [None, "fork", "spawn", "forkserver"])
def test_the_default_is_the_start_method_of_multiprocessing(
    tmp_path: Path, method: str | None
) -> None:
    (tmp_path / "settings.py").write_text("mode = 'default'")
    code = f"""
        import settings

        multiprocessing.set_start_method({method!r})
        settings.mode = "set"
        mode = start(None)(lambda: settings.mode)
        assert (mode == "set") == (multiprocessing.get_start_method() == "fork")
    """
    run(tmp_path, code)


def test_forked_actors_have_the_program_as_it_was_when_the_system_started(tmp_path: Path) -> None:
    (tmp_path / "settings.py").write_text("mode = 'default'")
    code = """
        import psutil, settings

        lock = threading.Lock()
        results = multiprocessing.Queue()
        results.put("from the program")
        results.get()

        def square(number):
            return number * number

        def work():
            print("working", flush=True)
            logging.getLogger("shop").info("logged")
            asyncio.run(asyncio.sleep(0))
            with lock, multiprocessing.get_context("fork").Pool(1) as pool:
                results.put(pool.map(square, [2, 3]))
            return settings.mode

        logging.basicConfig(level="INFO", format="%(message)s")
        print("buffered")
        settings.mode = "set"
        ask = start(FORK)
        settings.mode = "too late"
        assert ask(work) == "set"
        assert results.get(timeout=30) == [4, 9]
        server = ask(os.getppid)
        assert start(transientUnique=True)(lambda: settings.mode) == "default"
        ActorSystem().shutdown()
        assert not psutil.pid_exists(server)
    """
    result = run(tmp_path, code)
    assert result.stdout.split() == ["buffered", "working"]
    assert result.stderr.splitlines().count("logged") == 1


def is_running(pid: int) -> bool:
    with suppress(psutil.NoSuchProcess):
        return bool(psutil.Process(pid).status() != psutil.STATUS_ZOMBIE)
    return False


async def test_a_killed_program_leaves_no_fork(tmp_path: Path) -> None:
    code = """
        ask = start(FORK)
        print(ask(os.getpid), ask(os.getppid), flush=True)
        signal.raise_signal(signal.SIGKILL)
    """
    actor, server = map(int, run(tmp_path, code, -signal.SIGKILL).stdout.split())
    await until(lambda: not is_running(actor) and not is_running(server))


@pytest.mark.parametrize("capabilities", ["None", "FORK"])
def test_actors_clean_up_if_all_processes_get_sigterm(tmp_path: Path, capabilities: str) -> None:
    code = f"""
        ask = start({capabilities})
        signal.signal(signal.SIGTERM, lambda *_: ActorSystem().shutdown())
        for pid in [ask(os.getpid), ask(os.getppid), os.getpid()]:
            os.kill(pid, signal.SIGTERM)
    """
    run(tmp_path, code)
    assert (tmp_path / "exited").exists()


def test_log_definitions_leave_existing_loggers_enabled(tmp_path: Path) -> None:
    code = """
        log = logging.getLogger("shop")
        ask = start(logDefs={
            "version": 1,
            "handlers": {"out": {"class": "logging.StreamHandler", "stream": "ext://sys.stdout"}},
            "root": {"handlers": ["out"]},
        })
        ask(lambda: log.warning("sold out") or {}["tea"])
        ActorSystem().shutdown()
    """
    result = run(tmp_path, code)
    assert "sold out\n" in result.stdout
    assert "KeyError: 'tea'" in result.stdout
    assert result.stderr == ""


def test_a_program_without_a_shutdown_learns_that_it_leaves_no_daemon(tmp_path: Path) -> None:
    assert "leaves no daemon" in run(tmp_path, "ActorSystem('multiprocTCPBase')").stderr
