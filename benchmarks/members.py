"""Measures a cluster with five voters, whose other members are non-voters.

    python -m benchmarks.members simulated 1000
    python -m benchmarks.members tcp 100

The simulation has a heartbeat of 1 s. A node's CPU time there is that of its callbacks, including
what the simulated network does within them.

Over TCP, the members have keys and a heartbeat of 2 s. The voters share this process, and the
non-voters three others. The times there are those until all voters know.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import sys
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import AsyncExitStack, asynccontextmanager
from unittest.mock import patch

from holon_transports import Curve
from holon_transports.keys import write_key_pair

from holon_actors import (
    Actor,
    ActorSystem,
    MemberDown,
    MemberEvent,
    MemberJoined,
    PerNode,
    Remote,
    remotable,
)
from holon_actors.actors.admin._diagnostics import facts_of
from holon_actors.cli.servers.open_files import raise_open_files_limit
from holon_actors.testing import Simulation
from holon_actors.testing._loop.life import NODE
from holon_actors.util.loops.asyncio_private import run_handle

_VOTERS = [f"voter-{number}" for number in range(5)]
_IDLE_S = 10
_TCP_HEARTBEAT_S = 2
_PATIENCE_S = 120


@remotable
class Echo(Actor):
    """The worker of the pool."""

    def receive(self, message: object, sender: object) -> str:
        return self.system.name


async def _wait_until(is_done: Callable[[], bool]) -> None:
    async with asyncio.timeout(_PATIENCE_S):
        while not is_done():  # noqa: ASYNC110
            await asyncio.sleep(0.05)


@asynccontextmanager
async def _time_news(
    label: str, kind: type[MemberEvent], names: Collection[str], observers: Collection[ActorSystem]
) -> AsyncIterator[None]:
    """Print the time from the start of the block until each observer has an event for each name."""
    counts: Counter[str] = Counter()
    subscriptions = [
        observer.events.subscribe(kind, lambda event: counts.update([event.member.name]))
        for observer in observers
    ]
    clock = asyncio.get_running_loop().time
    started_at = clock()
    yield
    await _wait_until(lambda: all(counts[name] == len(observers) for name in names))
    assert set(counts) == set(names), "other members have changed too"
    print(f"{label}: {clock() - started_at:.1f} s", flush=True)
    for subscription in subscriptions:
        subscription.cancel()


def _count_links(system: ActorSystem) -> int:
    return len(facts_of(system)["links"])


class _SimulatedCluster:
    def __init__(self, count: int) -> None:
        self._hosts = [f"host-{number}" for number in range(count - len(_VOTERS))]
        self._systems: dict[str, ActorSystem] = {}
        self._cpu_ns: Counter[str] = Counter()
        self._sim = Simulation(0, strategy="fifo", steps_max=10**9)

    def measure(self) -> None:
        gc.disable()  # One node would be charged with the collection of all nodes' objects.
        with patch("holon_actors.testing._loop.loop.run_handle", self._run_callback):
            self._sim.run(self._scenario)

    def _run_callback(self, handle: asyncio.Handle) -> None:
        life = handle.get_context().get(NODE)
        started_at = time.process_time_ns()
        run_handle(handle)
        if life is not None:
            self._cpu_ns[life.node] += time.process_time_ns() - started_at

    async def _scenario(self, sim: Simulation) -> None:
        await self._join(_VOTERS)
        await self._join(self._hosts)
        await asyncio.sleep(2)
        await self._measure_idle()
        async with _time_news("one joins", MemberJoined, ["late"], list(self._systems.values())):
            await self._join(["late"])
        await self._measure_crash("one crashes", ["late"])
        third = [_VOTERS[0], *self._hosts[: len(self._systems) // 3 - 1]]
        await self._measure_crash("a third crashes, with a voter", third)
        # The pool comes last, because its owner's links would help it to notice the crashes above.
        await self._join(third)
        await self._measure_pool()
        for name in self._systems:
            sim.crash(name)  # This is quicker than a shutdown.

    async def _join(self, names: list[str]) -> None:
        seeds = [f"sim://{name}" for name in _VOTERS]
        joins = []
        for name in names:
            if name in self._sim.nodes:
                self._systems[name] = self._sim.restart(name)
            else:
                self._systems[name] = self._sim.node(name, attach=False)
            joins.append(self._systems[name].cluster.join(seeds, voter=name in _VOTERS))
        await asyncio.gather(*joins)

    def _count_packets(self) -> Counter[str]:
        sent: Counter[str] = Counter()
        for (sender, _), link in self._sim.network.statistics().items():
            sent[sender] += link.sent
        return sent

    async def _measure_idle(self) -> None:
        sent_before = self._count_packets()
        self._cpu_ns.clear()
        await asyncio.sleep(_IDLE_S)
        sent = self._count_packets() - sent_before
        for role, names in (("non-voter", self._hosts), ("voter", _VOTERS)):
            links = max(_count_links(self._systems[name]) for name in names)
            packets = max(sent[name] for name in names) / _IDLE_S
            cpu_ms = sum(self._cpu_ns[name] for name in names) / len(names) / _IDLE_S / 1e6
            print(f"idle {role}: up to {links} links and {packets:.1f} packets a second")
            print(f"idle {role}: {cpu_ms:.1f} ms of CPU time a second", flush=True)

    async def _measure_crash(self, label: str, names: list[str]) -> None:
        for name in names:
            del self._systems[name]
        async with _time_news(label, MemberDown, names, self._systems.values()):
            for name in names:
                self._sim.crash(name)

    async def _measure_pool(self) -> None:
        owner = self._hosts[0]
        started_at = time.process_time_ns()
        pool = self._systems[owner].spawn_pool(Echo, size=PerNode(1), dispatcher=Remote())
        self._cpu_ns[owner] = time.process_time_ns() - started_at
        await _wait_until(lambda: pool.size == len(self._systems) - 1)
        await asyncio.sleep(0.25)
        print(f"a pool starts: {self._cpu_ns[owner] / 1e9:.2f} s of its owner's CPU time")
        hosts = await asyncio.gather(*(pool.ask("where") for _ in range(pool.size)))
        assert len(set(hosts)) == pool.size, "not all workers have started"

        self._cpu_ns.clear()
        lost_count = min(len(self._systems) * 9 // 10, len(self._hosts) - 1)
        await self._measure_crash("nine of ten crash", self._hosts[-lost_count:])
        assert pool.size == len(self._systems) - 1, "the pool has not followed its hosts"
        print(f"the pool loses them: {self._cpu_ns[owner] / 1e9:.2f} s of its owner's CPU time")


def _make_tcp_system(name: str, keys: str) -> ActorSystem:
    security = Curve(f"{keys}/{name}.key_secret", authorized=keys)
    return ActorSystem(
        name, bind="tcp://127.0.0.1:0", security=security, heartbeat=_TCP_HEARTBEAT_S, attach=False
    )


async def _measure_idle_process(role: str, systems: list[ActorSystem]) -> None:
    started_at = time.process_time()
    await asyncio.sleep(_IDLE_S)
    cpu_ms = (time.process_time() - started_at) * 1e3 / _IDLE_S / len(systems)
    print(f"idle {role}: links", *map(_count_links, systems))
    print(f"idle {role}: {cpu_ms:.1f} ms of CPU time a second", flush=True)


async def _run_hosts(keys: str, seeds: list[str], names: list[str]) -> None:
    systems = []
    for name in names:
        systems.append(_make_tcp_system(name, keys))
        await systems[-1].cluster.join(seeds, _PATIENCE_S, voter=False)
    while await asyncio.to_thread(sys.stdin.readline):
        await _measure_idle_process("non-voter", systems)


@asynccontextmanager
async def _start_hosts(
    keys: str, seeds: list[str], names: list[str]
) -> AsyncIterator[asyncio.subprocess.Process]:
    command = [sys.executable, "-m", "benchmarks.members", "hosts", keys, ",".join(seeds), *names]
    process = await asyncio.create_subprocess_exec(*command, stdin=asyncio.subprocess.PIPE)
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


async def _measure_tcp(count: int) -> None:
    hosts = [f"host-{number}" for number in range(count - len(_VOTERS))]
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        keys = stack.enter_context(tempfile.TemporaryDirectory())
        for name in (*_VOTERS, *hosts, "late", "doomed"):
            write_key_pair(keys, name)
        voters = [await enter(_make_tcp_system(name, keys)) for name in _VOTERS]
        seeds = [f"tcp://{voter.endpoint}?peer={voter.name}" for voter in voters]
        for voter in voters:
            await voter.cluster.join(seeds)
        thirds = [await enter(_start_hosts(keys, seeds, hosts[first::3])) for first in range(3)]
        await _wait_until(lambda: all(len(voter.cluster.members) == count for voter in voters))
        await asyncio.sleep(2 * _TCP_HEARTBEAT_S)
        for process in thirds:
            assert process.stdin is not None
            process.stdin.write(b"measure\n")
        await _measure_idle_process("voter", voters)

        late = await enter(_make_tcp_system("late", keys))
        async with _time_news("one joins", MemberJoined, ["late"], voters):
            await late.cluster.join(seeds, voter=False)
        doomed = await enter(_start_hosts(keys, seeds, ["doomed"]))
        await _wait_until(lambda: len(late.cluster.members) == count + 2)
        async with _time_news("one crashes", MemberDown, ["doomed"], voters):
            doomed.kill()
        async with _time_news("a third of the non-voters crashes", MemberDown, hosts[::3], voters):
            thirds[0].kill()


def main() -> None:
    """Measure, or be a process of non-voters."""
    raise_open_files_limit()
    logging.disable(logging.WARNING)  # Each crash would be logged.
    match sys.argv[1:]:
        case ["simulated", count]:
            _SimulatedCluster(int(count)).measure()
        case ["tcp", count]:
            asyncio.run(_measure_tcp(int(count)))
        case ["hosts", keys, seeds, *names]:
            asyncio.run(_run_hosts(keys, seeds.split(","), names))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
