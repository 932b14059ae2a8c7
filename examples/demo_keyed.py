"""The first part of `make demo`: counters keep their totals while hosts change and die."""

import collections
import logging
import subprocess
import time
from contextlib import ExitStack, suppress
from pathlib import Path

import counters
from counters import Counter
from demo_cluster import HOLON, TIMEOUT_S, DemoFailed, Process, variables_for

from holon_actors import NodeUnreachable, blocking

KEYS = [f"user-{number}" for number in range(60)]


class Hosts:
    """The `holon node` processes that host the counters. They are killed when `stack` closes."""

    def __init__(self, stack: ExitStack, directory: Path, seed: str) -> None:
        self._stack = stack
        self._directory = directory
        self._seed = seed
        self.processes: dict[str, Process] = {}

    def start(self, name: str) -> None:
        command = [*HOLON, "node", counters.__file__, f"--setup={counters.__file__}:setup"]
        command += [f"--name={name}", f"--join={self._seed}", "--non-voter", "--json"]
        variables = variables_for(self._directory)
        with (self._directory / "server.log").open("a") as log:
            process = subprocess.Popen(  # noqa: S603
                command, cwd=self._directory, env=variables, stdout=subprocess.DEVNULL, stderr=log
            )
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        self.processes[name] = process

    def check(self) -> None:
        for name, process in self.processes.items():
            if process.poll() is not None:
                raise DemoFailed(f"the host {name} has exited with {process.returncode}")


class Caller:
    """Adds to every counter without a pause, and knows how much it has added."""

    def __init__(self, system: blocking.ActorSystem, hosts: Hosts) -> None:
        self._refs = [system.cluster.ref(Counter, key) for key in KEYS]
        self._hosts = hosts
        self.sent_count = 0

    def add_to_all(self) -> collections.Counter[str]:
        """Add 1 to each counter, and return the number of counters on each host."""
        for ref in self._refs:
            ref.tell(Counter.add(1))
        self.sent_count += len(self._refs)
        return collections.Counter(ref.ask(Counter.locate()) for ref in self._refs)

    def add_until_spread(self) -> None:
        """Keep adding until every host has counters, and the moves have ended."""
        deadline = time.monotonic() + TIMEOUT_S
        earlier_shares, steady_since = None, time.monotonic()
        while (now := time.monotonic()) < deadline:
            self._hosts.check()
            shares = self.add_to_all()
            if shares != earlier_shares:
                earlier_shares, steady_since = shares, time.monotonic()
            elif len(shares) == len(self._hosts.processes) and now > steady_since + 0.5:
                listed = ", ".join(f"{name} {shares[name]}" for name in self._hosts.processes)
                print(f"   Counters by host: {listed}")
                return
        raise DemoFailed("a host got no counters")

    def wait_for_takeover(self) -> None:
        """Wait until all counters answer. An ask that was sent to a dead host raises."""
        for ref in self._refs:
            with suppress(NodeUnreachable):
                ref.ask(Counter.locate())

    def read_sum(self) -> int:
        return sum(ref.ask(Counter.add(0)) for ref in self._refs)


def show_keyed_actors(directory: Path) -> None:
    # The caller would warn of each link that the demo ends on purpose.
    logging.getLogger("holon_actors").setLevel(logging.ERROR)
    with ExitStack() as stack:
        # A system that `holon attach` can find would leave a directory outside of the demo's own.
        system = blocking.ActorSystem(
            "demo", bind="tcp://127.0.0.1:0", ask_timeout=TIMEOUT_S, attach=False
        )
        stack.enter_context(system)
        hosts = Hosts(stack, directory, f"tcp://{system.endpoint}")
        caller = Caller(system, hosts)
        for name in ("east", "west", "south"):
            hosts.start(name)
        print(f"1. Start three hosts, and keep adding to {len(KEYS)} counters, one actor for each")
        caller.add_until_spread()

        hosts.start("north")
        print("2. Add the host north: some counters move there")
        caller.add_until_spread()

        print("3. Deploy the host east, with SIGTERM: its counters move away, and others come back")
        hosts.processes["east"].terminate()
        while hosts.processes["east"].poll() is None:
            caller.add_to_all()
        hosts.start("east")
        caller.add_until_spread()

        print("4. Kill the host west, with SIGKILL: the other hosts load its counters")
        killed = hosts.processes.pop("west")
        killed.kill()
        killed.wait()
        caller.wait_for_takeover()
        caller.add_until_spread()

        counted = caller.read_sum()
    print(f"   Sent: {caller.sent_count}. Counted: {counted}.")
    if counted != caller.sent_count:
        raise DemoFailed("the counters differ from what was sent")
