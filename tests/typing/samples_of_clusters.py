"""Samples for `test_typing`. A comment T has the type that mypy reveals."""

from __future__ import annotations

from typing import Any, reveal_type

from holon_actors import Coordinator, blocking, flow
from holon_actors.mesh import Router, StaticDiscovery


@flow
def count(words: list[str]) -> int:
    return len(words)


@flow
async def fetch(url: str) -> bytes:
    return url.encode()


async def run_jobs(cluster: Coordinator, is_list: bool, options: dict[str, Any]) -> None:
    reveal_type(await cluster.execute(count, ["a"], timeout=5))  # T: int
    reveal_type(await cluster.execute(fetch, "a"))  # T: bytes
    reveal_type(await cluster.execute(count, [["a"]], each=True))  # T: list[int]
    reveal_type(await anext(cluster.map(fetch, ["a"], ordered=False)))  # T: bytes

    # The flow alone does not decide the types of these results.
    reveal_type(await cluster.execute(count, ["a"], partition="words", reduce=sum))  # T: Any
    reveal_type(await cluster.execute(count, ["a"], each=is_list))  # T: Any
    reveal_type(await cluster.execute(count, ["a"], **options))  # T: Any
    reveal_type(await cluster.execute("count", ["a"]))  # T: Any
    reveal_type(await cluster.execute(len, ["a"]))  # T: Any


def run_blocking_jobs(limits: dict[str, int], names: dict[str, str]) -> None:
    with blocking.Coordinator(["tcp://a:1"], strategy="random") as cluster:
        reveal_type(cluster.execute(count, ["a"], priority=1))  # T: int
        reveal_type(cluster.execute(count, [["a"]], each=True))  # T: list[int]
        reveal_type(next(cluster.map(fetch, ["a"])))  # T: bytes
        cluster.execute(count, ["a"], **limits)
        cluster.submit(count, ["a"], **names)
    blocking.CoordinatorClient(["tcp://a:1"], **names)


async def call_a_mesh(router: Router, limits: dict[str, float]) -> None:
    await router.hedge("count", ["a"], **limits)
    router.stream("count", ["a"], version="2")
    blocking.Router(discovery=StaticDiscovery([]), **limits).call("count", ["a"], **limits)
