"""Ray on one machine: the driver asks an async actor in a worker process, or runs tasks in two.

Ray stays on loopback. By default it opens a socket to a public name server to learn its address,
sends usage statistics, and queries the metadata services of cloud providers.
"""

import os
import site
import statistics
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from time import perf_counter
from typing import Any

from benchmarks.workers import _large_arrays as large
from benchmarks.workers._serve import serve, warm_up_size
from benchmarks.workers._tasks import CHUNK, JOBS_IN_FLIGHT, WORKERS, busy, rate, same, slices

os.environ |= {"RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0", "RAY_USAGE_STATS_ENABLED": "0"}
import ray  # reads them


class Peer:
    """The actor: echoes."""

    async def echo(self, message: bytes) -> bytes:
        return message


def ask(count: int) -> float:
    """Replies per second, one after another."""
    return _with_ray(count, 1)


def ask_64(count: int) -> float:
    """Replies per second, 64 at a time."""
    return _with_ray(count, 64)


def ask_1000(count: int) -> float:
    """Replies per second, 1,000 at a time."""
    return _with_ray(count, 1_000)


def process_actor(count: int) -> float:
    """Median seconds from creating an actor to its first reply, after one actor as a warm-up."""
    with _ray_running():
        peers = ray.remote(Peer)
        _first_reply(peers)
        return statistics.median([_first_reply(peers) for _ in range(count)])


def _first_reply(peers: Any) -> float:
    started = perf_counter()
    peer = peers.remote()
    ray.get(peer.echo.remote(b""))
    took = perf_counter() - started
    ray.kill(peer)
    return took


def batched(count: int) -> float:
    """No-op items per second, in chunks: Ray's documentation advises against tiny tasks."""
    with _ray_running():
        task = ray.remote(_same_for_each)

        def run(items: range) -> list[int]:
            chunks = ray.get([task.remote(list(chunk)) for chunk in slices(items, CHUNK)])
            return [result for chunk in chunks for result in chunk]

        return rate(run, count)


def _same_for_each(chunk: list[int]) -> list[int]:
    return [same(item) for item in chunk]


def jobs(count: int) -> float:
    """No-op items per second, with one task for each."""
    with _ray_running():
        task = ray.remote(same)

        def run(items: range) -> list[int]:
            results: list[int] = []
            for wave in slices(items, JOBS_IN_FLIGHT):
                results += ray.get([task.remote(item) for item in wave])
            return results

        return rate(run, count)


def short_tasks(count: int) -> float:
    """Tasks of a millisecond per second."""
    with _ray_running():
        task = ray.remote(busy)
        return rate(lambda items: ray.get([task.remote(item) for item in items]), count)


def _with_ray(count: int, at_a_time: int) -> float:
    with _ray_running():
        peer = ray.remote(Peer).options(max_concurrency=1_000).remote()
        _ask_all(peer, max(warm_up_size(count), at_a_time), at_a_time)
        return count / _ask_all(peer, count, at_a_time)


@contextmanager
def private_home() -> Iterator[None]:
    """Give Ray a home directory of its own."""
    with tempfile.TemporaryDirectory() as home:
        # Without this file Ray queries the metadata services even if usage statistics are off.
        (Path(home) / "ray_bootstrap_config.yaml").write_text("{}")
        os.environ.update(PYTHONUSERBASE=site.getuserbase(), HOME=home)
        yield


@contextmanager
def _ray_running() -> Iterator[None]:
    with private_home():
        ray.init(
            "local",  # never a cluster that is already running
            num_cpus=WORKERS,
            include_dashboard=False,
            log_to_driver=False,
            configure_logging=False,
        )
        try:
            yield
        finally:
            ray.shutdown()


def _ask_all(peer: Any, count: int, at_a_time: int) -> float:
    """`get` of a whole round is faster than awaiting each answer on an event loop."""
    question = bytes(100)
    started = perf_counter()
    for _ in range(count // at_a_time):
        ray.get([peer.echo.remote(question) for _ in range(at_a_time)])
    return perf_counter() - started


def echo_array(count: int) -> float:
    """CPU time for an array of 100 MB that a task returns, as a view of shared memory."""
    with _ray_running():
        task = ray.remote(large.echo)
        return large.measure(lambda array: large.total(ray.get(task.remote(array))), count)


def sum_array(count: int) -> float:
    """CPU time for summing an array of 100 MB in slices."""
    with _ray_running():
        task = ray.remote(large.total)
        return large.measure(
            lambda array: sum(ray.get([*map(task.remote, large.cut(array))])), count
        )


if __name__ == "__main__":
    serve(
        {
            "remote-ask": ask,
            "remote-ask-64": ask_64,
            "remote-ask-1000": ask_1000,
            "process-actor": process_actor,
            "cluster-tasks": batched,
            "cluster-jobs": jobs,
            "cluster-1ms": short_tasks,
            "cpu-jobs": jobs,
            "cpu-jobs-raft": jobs,
            "cpu-1ms": short_tasks,
            "cpu-large-echo": echo_array,
            "cpu-large-sum": sum_array,
        }
    )
