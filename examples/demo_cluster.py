"""The second part of `make demo`: a computation survives the loss of a worker and of the leader."""

import json
import logging
import os
import socket
import subprocess
import sys
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from textwrap import indent

from cluster import primes

from holon_actors import blocking

HOLON = [sys.executable, "-m", "holon_actors"]
LIMIT = 1_000_000
BLOCKS = list(range(0, LIMIT, primes.BLOCK))
TIMEOUT_S = 120

Process = subprocess.Popen[bytes]


class DemoFailed(Exception):
    pass


def variables_for(directory: Path) -> dict[str, str]:
    """Return the environment of a server that leaves files only in `directory`."""
    variables = {name: value for name, value in os.environ.items() if not name.startswith("HOLON")}
    if len(bytes(directory)) < 60:  # The path of a Unix socket has a limit of about 100 bytes.
        variables["XDG_RUNTIME_DIR"] = str(directory)  # A killed server leaves its socket there.
    return variables


def free_addresses(count: int) -> list[str]:
    with ExitStack() as stack:
        servers = [
            stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)
        ]
        return [f"tcp://127.0.0.1:{server.getsockname()[1]}" for server in servers]


class Cluster:
    """Three coordinators and their workers, which are killed when `stack` closes."""

    def __init__(self, stack: ExitStack, directory: Path) -> None:
        self._stack = stack
        self._directory = directory
        self.addresses = free_addresses(3)
        self.workers: dict[str, Process] = {}
        self.coordinators: dict[str, Process] = {}
        members = f"--members={','.join(self.addresses)}"
        for number, address in enumerate(self.addresses):
            options = [f"--bind={address}", f"--data-dir=raft-{number}", members]
            self.coordinators[address] = self._start("coordinator", *options)

    def add_worker(self, name: str) -> None:
        options = [f"--name={name}", f"--join={','.join(self.addresses)}", "--concurrency=1"]
        self.workers[name] = self._start("worker", primes.__file__, *options)

    def wait_until_started(self) -> None:
        for process in (*self.coordinators.values(), *self.workers.values()):
            assert process.stdout is not None
            if not process.stdout.readline():
                raise DemoFailed("a process of the cluster did not start")

    def find_leader(self) -> str:
        """Wait until the coordinators have elected a leader, and return its address."""
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline:
            for member in json.loads(
                self.output_of("raft", "members", self.addresses[0], "--json")
            ):
                if member["leads"]:
                    return str(member["address"]).partition("?")[0]
        raise DemoFailed("the coordinators have elected no leader")

    def output_of(self, *arguments: str) -> str:
        process = self._start(*arguments, "--timeout", str(TIMEOUT_S))
        output, _ = process.communicate()
        if process.returncode:
            raise DemoFailed(f"`holon {' '.join(arguments)}` has failed")
        return output.decode()

    def _start(self, *arguments: str) -> Process:
        is_server = arguments[0] in ("coordinator", "worker")
        command = [*HOLON, *arguments, "--json"] if is_server else [*HOLON, *arguments]
        variables = variables_for(self._directory)
        with (self._directory / "server.log").open("a") as log:
            process = subprocess.Popen(  # noqa: S603
                command, cwd=self._directory, env=variables, stdout=subprocess.PIPE, stderr=log
            )
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return process


def count_through_failures(cluster: Cluster, leader: str) -> list[tuple[int, int]]:
    with blocking.CoordinatorClient(cluster.addresses) as client:
        print(f"2. Count the primes below {LIMIT:,}, in {len(BLOCKS)} tasks")
        job = client.submit("count_primes", BLOCKS, each=True, timeout=TIMEOUT_S)
        while job.status in ("queued", "running") and job.progress.done < len(BLOCKS) // 4:
            time.sleep(0.02)
        cluster.workers["east"].kill()
        cluster.coordinators[leader].kill()
        print(
            f"3. After {job.progress.done} tasks, kill the leader and the worker east, with SIGKILL"
        )
        cluster.add_worker("north")
        print("4. Add the worker north: a new leader hands out the remaining tasks")
        return list(job.result(TIMEOUT_S))


def show_cluster(directory: Path) -> None:
    # The client would warn of each link that the demo breaks on purpose.
    logging.getLogger("holon_actors").setLevel(logging.ERROR)
    with ExitStack() as stack:
        cluster = Cluster(stack, directory)
        cluster.add_worker("east")
        cluster.add_worker("west")
        print("1. Start three Raft coordinators and two workers, linked by ZeroMQ")
        cluster.wait_until_started()
        leader = cluster.find_leader()
        print(f"   The leader at {leader} has these actors:")
        print(indent(cluster.output_of("tree", leader), "   "), end="")
        results = count_through_failures(cluster, leader)

    tasks = Counter(pid for _, pid in results)
    shares = [f"{name} {tasks[process.pid]}" for name, process in cluster.workers.items()]
    print(f"   Tasks by worker: {', '.join(shares)}")
    print("5. Count again in one process")
    counts = [count for count, _ in results]
    expected = [count for count, _ in map(primes.count_primes, BLOCKS)]
    print(f"   Primes by the cluster: {sum(counts)}. By one process: {sum(expected)}.")
    if counts != expected:
        raise DemoFailed("the cluster has another result than one process")
