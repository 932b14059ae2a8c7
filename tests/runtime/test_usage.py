"""What the processes of a program use, measured with psutil."""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack
from itertools import count, cycle, islice
from tempfile import NamedTemporaryFile
from types import SimpleNamespace

import psutil
import pytest

from holon_actors.flows import flow
from holon_actors.runtime import Engine, ResourceLimits, resources, usage
from holon_actors.runtime.usage import ProcessTree

pytestmark = pytest.mark.system


@pytest.fixture
def child() -> Iterator[int]:
    """Run a process that waits until the test ends. Returns its number."""
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as process:
        yield process.pid
        process.communicate(b"\n")


@pytest.fixture
def _only_its_owner_may_measure_it(child: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Deny access to the child, as macOS does for `ps` and `sudo`, which run as root."""
    measure = psutil.Process.oneshot

    def oneshot(process: psutil.Process) -> AbstractContextManager[None]:
        if process.pid == child:
            raise psutil.AccessDenied(child)
        return measure(process)

    monkeypatch.setattr(psutil.Process, "oneshot", oneshot)


def test_children_are_measured_too(child: int) -> None:
    tree = ProcessTree(count(0.0).__next__)
    alone = psutil.Process(os.getpid()).memory_info().rss
    assert tree.sample().memory_bytes > alone
    assert child in {process.pid for process in tree._children}


@pytest.mark.usefixtures("_only_its_owner_may_measure_it")
async def test_a_process_that_only_its_owner_may_measure_is_left_out() -> None:
    limits = ResourceLimits(memory="100GB", cpu=1.0)
    async with Engine(resource_limits=limits) as engine:
        assert await engine.execute(flow(len), "abc") == 3


SHMEM = "/dev/shm"
READER = """
import mmap, sys
with open(sys.argv[1], "rb") as file:
    table = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
print(sum(table[::4096]), flush=True)
input()
"""


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports shared memory")
def test_a_file_that_several_processes_map_counts_once(tmp_path) -> None:
    size = 200_000_000
    with (tmp_path / "table").open("wb") as file:
        file.truncate(size)
    before = ProcessTree(count(0.0).__next__).sample().memory_bytes
    command = [sys.executable, "-c", READER, str(tmp_path / "table")]
    with ExitStack() as readers:
        for _ in range(4):
            reader = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            readers.enter_context(reader)
            readers.callback(reader.kill)
            reader.stdout.readline()
        after = ProcessTree(count(0.0).__next__).sample().memory_bytes
    assert after > size
    assert after - before < 2 * size


async def test_an_engine_warns_when_memory_has_held_calls_back(monkeypatch, caplog) -> None:
    monkeypatch.setattr(resources, "_WARN_AFTER_S", 0.0)
    async with Engine(resource_limits=ResourceLimits(memory=512)) as engine:
        await asyncio.gather(*(engine.submit(flow(asyncio.sleep), [0]) for _ in range(5)))
    assert caplog.text.count("its limit is 512 bytes") == 1


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports shared memory")
@pytest.mark.parametrize("block_count", [1, 3])
def test_each_block_of_shared_memory_counts_once(block_count: int) -> None:
    size = 100_000_000
    if shutil.disk_usage(SHMEM).free < 4 * size:
        pytest.skip(f"{SHMEM} is too small")
    before = ProcessTree(count(0.0).__next__).sample().memory_bytes
    with ExitStack() as stack:
        blocks = [stack.enter_context(NamedTemporaryFile(dir=SHMEM)) for _ in range(block_count)]
        for block in blocks:
            block.truncate(size)
        for block in islice(cycle(blocks), 3):
            command = [sys.executable, "-c", READER, block.name]
            reader = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            stack.enter_context(reader)
            stack.callback(reader.kill)
            reader.stdout.readline()
        after = ProcessTree(count(0.0).__next__).sample().memory_bytes
    assert round((after - before) / size) == block_count


def test_a_slow_count_of_shared_memory_takes_a_small_share_of_the_time(monkeypatch) -> None:
    reads = []

    def read_pss(pid: int, *_: object) -> int:
        reads.append(pid)
        return 50

    monkeypatch.setattr(usage, "_read_size", read_pss)
    # Each read takes 10 ms, so a count of two processes is repeated after 2 s.
    monkeypatch.setattr(usage, "time", SimpleNamespace(thread_time=lambda: 0.01 * len(reads)))
    tree = ProcessTree(count(0.0).__next__)
    assert tree._count_shmem({1: 60, 2: 60}, now=0.0) == 100
    assert tree._count_shmem({1: 60, 2: 500}, now=1.0) == 500
    assert tree._count_shmem({1: 10, 2: 20}, now=1.5) == 30
    assert reads == [1, 2]
    assert tree._count_shmem({1: 60, 2: 60, 3: 60}, now=2.5) == 150
