"""The interpreter's exit shuts down the blocking systems that are still open."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.system

START = """
from holon_actors import Actor, blocking
import asyncio, atexit, sys, threading, time

class Journal(Actor):
    count = 0

    def receive(self, line, sender):
        time.sleep(0.001)
        self.count += 1
        return self.count

    def stopped(self):
        print(f"stopped {self.count}\\n", end="", flush=True)

class OffloadingJournal(Journal):
    async def receive(self, line, sender):
        await asyncio.to_thread(super().receive, line, sender)

def fill(cls=Journal, count=200, **options):
    journal = blocking.ActorSystem("app", slow_handler=600).spawn(cls, **options)
    for number in range(count):
        journal.tell(number)
    return journal
"""
STUCK = """
class Stuck(Actor):
    def receive(self, message, sender):
        threading.Event().wait()

from holon_actors.blocking import _exit
_exit._WAIT_S = 0.1
fill(Stuck, 1)
"""
STORED = """
import logging
from dataclasses import dataclass
from holon_actors import StoredActor

@dataclass
class Count:
    total: int = 0

class Counter(StoredActor[Count], save_every="1h"):
    def receive(self, amount, sender):
        self.state.total += amount
        return self.state.total

    def stopped(self):
        logging.warning("stopped")

logging.basicConfig(filename="log", filemode="w")
system = blocking.ActorSystem("app")
system.cluster.host(Counter, store="counts.db")
print(system.cluster.ref(Counter, "ada").ask(1, 60))
"""


def run(program, folder=None):
    command = [sys.executable, "-c", START + program]
    return subprocess.run(
        command, cwd=folder, capture_output=True, text=True, timeout=120, check=False
    )


@pytest.mark.parametrize(
    ("program", "printed"),
    [
        ("fill(dispatcher='thread')", ["stopped 200"]),
        ("fill(dispatcher='process', count=20).ask(0, 60)", ["stopped 21"]),
        ("fill(OffloadingJournal); sys.exit(0)", ["stopped 200"]),
        ("fill(); fill(count=0)", ["stopped 0", "stopped 200"]),
        ("atexit.register(lambda: print(ref.ask(0, 60))); ref = fill()", ["201", "stopped 201"]),
    ],
)
def test_the_exit_handles_the_tells_and_runs_the_last_hooks(program, printed):
    ended = run(program)
    assert (sorted(ended.stdout.splitlines()), ended.stderr, ended.returncode) == (printed, "", 0)


def test_the_exit_skips_the_backlog_after_ctrl_c():
    ended = run("fill(count=900, dispatcher='thread'); raise KeyboardInterrupt")
    assert "stopped 900" not in ended.stdout


def test_the_exit_gives_up_on_a_blocked_loop():
    ended = run(STUCK)
    assert ended.returncode == 0
    assert "app has not shut down within" in ended.stderr


def test_the_log_and_the_store_outlast_the_systems(tmp_path):
    assert [run(STORED, tmp_path).stdout for _ in range(2)] == ["1\n", "2\n"]
    assert "stopped" in (tmp_path / "log").read_text()
