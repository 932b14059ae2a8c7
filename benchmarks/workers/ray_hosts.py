"""Ray's actors on two nodes of this machine, for the works of `holon_hosts`. The driver's node has
no CPUs for actors. With the option `actor-pool`, calls go through `ray.util.ActorPool`.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from time import perf_counter
from typing import Any

from benchmarks.workers._serve import options, serve, warm_up_size
from benchmarks.workers._tasks import busy
from benchmarks.workers.ray_actors import private_home, ray

IN_FLIGHT = 64


class Worker:
    """The actor."""

    def handle(self, message: Any) -> Any:
        return message if type(message) is bytes else busy(message)

    def node(self) -> str:
        return str(ray.get_runtime_context().get_node_id())


@contextmanager
def _cluster() -> Iterator[Any]:
    from ray.cluster_utils import Cluster

    with private_home():
        node = {"node_ip_address": "127.0.0.1", "include_dashboard": False}
        cluster = Cluster(initialize_head=True, head_node_args={"num_cpus": 0, **node})
        try:
            for _ in range(2):
                cluster.add_node(num_cpus=1, **node)
            ray.init(cluster.address, log_to_driver=False, configure_logging=False)
            yield cluster
        finally:
            ray.shutdown()
            cluster.shutdown()


def _call(actors: list[Any], message: Any, count: int) -> None:
    if "actor-pool" in options():
        pool = ray.util.ActorPool(actors)
        for _ in pool.map_unordered(lambda actor, one: actor.handle.remote(one), [message] * count):
            pass
        return
    for _ in range(count // IN_FLIGHT):  # one `get` for a round is Ray's fastest way
        ray.get([actors[at % 2].handle.remote(message) for at in range(IN_FLIGHT)])


def _pool_rate(message: Any, count: int) -> float:
    with _cluster():
        actors = [ray.remote(Worker).options(num_cpus=1).remote() for _ in range(2)]
        _call(actors, message, warm_up_size(count))
        started = perf_counter()
        _call(actors, message, count)
        return count / (perf_counter() - started)


def _host_killed(_: int) -> float:
    with _cluster() as cluster:
        restarted = ray.remote(Worker).options(num_cpus=1, max_restarts=-1, max_task_retries=-1)
        actor = restarted.remote()
        first = ray.get(actor.node.remote())
        node = next(each for each in cluster.worker_nodes if each.node_id == first)
        killed = perf_counter()
        node.kill_all_processes(check_alive=False, allow_graceful=False, wait=True)
        while ray.get(actor.node.remote()) == first:  # its process may outlive the node's
            pass
        return perf_counter() - killed


if __name__ == "__main__":
    serve(
        {
            "pool-ask": partial(_pool_rate, bytes(100)),
            "pool-1ms": partial(_pool_rate, 1),
            "host-killed": _host_killed,
        }
    )
