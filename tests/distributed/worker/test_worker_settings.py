"""Labels, isolation and `max_tasks` of a worker."""

from __future__ import annotations

import os
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

from holon_actors import ActorSystem, ConfigError, Engine, flow, needs, resource
from holon_actors.distributed import Coordinator, Worker
from holon_actors.distributed.worker.task_limit import TaskLimitServer
from holon_actors.serving import Answer, Batch, Call, Catalog, Code

HEARTBEAT_S = 30.0


@flow(isolation="inline")
def same(x: int) -> int:
    return x


@pytest.fixture
async def system() -> AsyncIterator[ActorSystem]:
    async with ActorSystem("worker") as made:
        yield made


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ({"labels": ["gpu, big"]}, r"Worker\(labels.*without spaces or commas"),
        ({"labels": 3}, r"Worker\(labels"),
        ({"isolation": "fork"}, r"Worker\(isolation"),
        ({"isolation": "process", "engine": Engine()}, "set the isolation on the Engine"),
        ({"max_tasks": 0}, r"Worker\(max_tasks"),
    ],
)
def test_an_invalid_setting_is_named(settings: dict[str, Any], text: str) -> None:
    with pytest.raises(ConfigError, match=text):
        Worker(flows=[same], bind="tcp://127.0.0.1:0", **settings)


async def test_a_worker_opens_the_resources_only_of_flows_whose_labels_it_has(
    system: ActorSystem,
) -> None:
    opened: list[str] = []

    def needing(*labels: str) -> Any:
        def open_model() -> None:
            opened.append("+".join(labels))

        model = resource(open_model)

        @flow(requires=labels)
        def predict(x: int, loaded: None = needs(model)) -> int:
            return x

        return predict

    flows = {"a": needing("gpu"), "b": needing("gpu", "big"), "c": same | needing("tpu")}
    async with Worker(flows=flows, labels="gpu", system=system) as worker:
        await worker.register("d", needing("fpga"))
        await worker.register("e", needing())
    assert opened == ["gpu", ""]


async def test_max_tasks_is_rejected_for_a_flow_in_the_process_of_the_program(
    system: ActorSystem,
) -> None:
    with pytest.raises(ConfigError, match="flow 'same' runs in your program's own process"):
        await Worker(flows=[same], max_tasks=5, system=system).start()
    async with Worker(flows=[], max_tasks=5, system=system) as worker:
        with pytest.raises(ConfigError, match="flow 'same' runs in"):
            await worker.register(None, same)


async def test_a_process_accepts_exactly_as_many_tasks_as_it_may_run() -> None:
    answers: list[Answer] = []
    reached: list[int] = []
    async with Engine() as engine:
        catalog = Catalog({"here": same, "isolated": same})
        server = TaskLimitServer(catalog, engine, 5, {"isolated"}, lambda: reached.append(1))

        async def run(name: str, count: int, **batch: Any) -> Answer:
            call = Call(flow=name, input=Batch(range(count), **batch), each=True)
            execution = server.begin(call, answers.append)
            if execution is not None:
                await execution
            return answers.pop()

        assert len((await run("isolated", 9)).value.results) == 5
        assert len((await run("here", 4, seconds=-1.0)).value.results) == 1  # a slow batch
        assert not reached
        assert len((await run("here", 9)).value.results) == 4
        assert (await run("here", 1)).code is Code.DRAINING
        assert reached == [1]


@resource
def journal() -> Iterator[list[str]]:
    paths: list[str] = []
    yield paths
    for path in paths[:1]:
        time.sleep(0.01)  # a process that is not given time to close is killed here
        Path(path, str(os.getpid())).write_text(str(len(paths)))


@flow
def leak(directory: str, paths: list[str] = needs(journal)) -> int:
    paths.append(directory)
    return os.getpid()


@pytest.mark.full
@pytest.mark.system
async def test_processes_are_replaced_after_max_tasks_and_close_their_resources(
    tmp_path: Path,
) -> None:
    worker = Worker(
        flows=[leak],
        bind="tcp://127.0.0.1:0",
        max_concurrency=1,
        max_tasks=20,
        heartbeat=HEARTBEAT_S,
    )
    async with worker, Coordinator([worker.endpoint or ""], heartbeat=HEARTBEAT_S) as coordinator:
        tasks = Counter([pid async for pid in coordinator.map(leak, [str(tmp_path)] * 45)])
    assert os.getpid() not in tasks
    assert max(tasks.values()) <= 20
    assert {int(path.name): int(path.read_text()) for path in tmp_path.iterdir()} == tasks  # noqa: ASYNC240
