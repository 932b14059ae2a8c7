"""Nodes on hosts with a silent name server, slow links, stalls, and many connections."""

import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.hosts.network import HUB, NAMES

ROOT = Path(__file__).parents[2]


@pytest.fixture
def start(network):
    """Starts a function of `programs.py` on a host."""
    with ExitStack() as processes:

        def start(host, *arguments):
            command = [*network.command(host), sys.executable, "-um", "tests.hosts.programs"]
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
            process = subprocess.Popen([*command, *map(str, arguments)], cwd=ROOT, **pipes)
            processes.enter_context(process)
            processes.callback(process.kill)
            return process

        yield start


def line_of(process):
    return process.stdout.readline().strip()


def test_a_silent_name_server_holds_up_neither_other_links_nor_the_exit(start, tmp_path):
    program = start("a", "names", tmp_path)
    assert line_of(program) == "six four fallback"
    assert program.wait(30) == 0


@pytest.mark.full
@pytest.mark.parametrize(
    ("way", "mbit", "size"),
    [
        ("send", 2, 2_000_000),
        ("stream", 2, 2_000_000),
        ("one message", 1, 4_500_000),
        ("one message", 100, 50_000_000),
    ],
)
def test_data_crosses_a_slow_link_once(network, start, way, mbit, size):
    assert line_of(start("a", "archive", network.endpoint("a"))) == "up"
    network.limit("a", mbit)
    assert line_of(start("b", "transfer", network.endpoint("a"), way, size)) == str(size)
    assert network.received_bytes("b" if way == "stream" else "a") < 1.15 * size


def test_a_task_continues_through_a_stall_of_its_worker(network, start):
    coordinator = start("a", "coordinator", network.endpoint("a"))
    worker = start("b", "worker", network.endpoint("a"))
    assert line_of(worker) == "started"
    network.cut("b")
    assert line_of(coordinator) == "lost"
    print("the only line", file=worker.stdin, flush=True)
    network.heal("b")
    assert line_of(coordinator) == "the only line"


@pytest.mark.full
def test_a_large_command_crosses_slow_links_once_without_an_election(network, start, tmp_path):
    size = 6_000_000
    endpoints = [network.endpoint(name) for name in NAMES]
    members = [start(name, "member", name, tmp_path, *endpoints) for name in NAMES]
    terms = [line_of(member) for member in members]
    for name in NAMES:
        network.limit(name, 10)
    assert line_of(start(HUB, "propose", size, *endpoints)) == "1"
    for member in members:
        print("term", file=member.stdin, flush=True)
    assert [line_of(member) for member in members] == terms
    assert max(map(network.received_bytes, NAMES)) < 1.3 * size


@pytest.mark.full
@pytest.mark.parametrize(
    ("listener_files", "dialler_files", "links_min", "reason"),
    [
        (2048, 8192, 1000, ""),
        (1024, 8192, 800, "connections_max = 896"),
        (256, 8192, 200, "limit of 256 open files"),
        (2048, 1024, 240, "limit of 1024 open files"),
    ],
)
def test_a_thousand_links_open_or_the_newcomer_learns_the_limit(
    start, listener_files, dialler_files, links_min, reason
):
    assert line_of(start("a", "archive", "0.0.0.0:7400", listener_files)) == "up"
    links, _, failure = line_of(start("a", "dial_many", 1000, dialler_files)).partition(" ")
    assert int(links) >= links_min
    assert reason in failure
