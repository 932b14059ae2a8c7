"""Both programs of "Run exactly one of something" continue when their owner is killed."""

import subprocess
import sys

import pytest

from tests.examples.pages import blocks
from tests.support.ports import free_ports
from tests.support.waiting import until

pytestmark = pytest.mark.system

PAGE = "docs/how-to/exactly-one.md"


class Program:
    """A process whose output goes to a file."""

    def __init__(self, output, *args):
        self.output = output
        with output.open("w") as file:
            self.process = subprocess.Popen([sys.executable, *args], cwd=output.parent, stdout=file)

    def numbers(self):
        return [int(word) for word in self.output.read_text().split() if word.isdecimal()]

    def kill(self):
        self.process.kill()
        self.process.wait()


@pytest.fixture
def start(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))  # Killed systems leave their sockets there.
    ports = free_ports(3)
    for block in blocks():
        if block.page == PAGE and block.saved_as:
            text = block.text
            for shown, free in enumerate(ports, 7501):
                text = text.replace(f":{shown}", f":{free}")
            (tmp_path / block.saved_as).write_text(text)
    programs = []

    def start_program(*args):
        programs.append(Program(tmp_path / f"{len(programs)}.log", *args))
        return programs[-1]

    yield start_program
    for program in programs:
        program.kill()


@pytest.mark.full
async def test_the_rounds_of_the_stored_actor_continue_in_another_process(start):
    owner = start("poller.py")
    await until(owner.numbers)
    standby = start("poller.py")
    await until(lambda: "ready" in standby.output.read_text())
    owner.kill()
    last_round = max(owner.numbers() + standby.numbers())

    expected = set(range(1, last_round + 4))
    await until(lambda: expected <= {*owner.numbers(), *standby.numbers()}, 90)
    rounds = owner.numbers() + standby.numbers()
    assert len(rounds) - len(set(rounds)) <= 1  # The kill may have interrupted one job.


@pytest.mark.full
async def test_the_actor_starts_in_another_process_with_a_larger_token(start):
    members = [start("feed.py", name) for name in "abc"]
    await until(lambda: any(member.numbers() for member in members), 90)
    (owner,) = [member for member in members if member.numbers()]
    owner.kill()
    members.remove(owner)

    await until(lambda: any(member.numbers() for member in members), 90)
    (successor,) = [member for member in members if member.numbers()]
    assert min(successor.numbers()) > max(owner.numbers())
