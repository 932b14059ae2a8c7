"""A call ends with the same outcome and class of error in every way of running."""

from __future__ import annotations

import json
import random
import time
from collections.abc import Awaitable, Iterator
from typing import Any

import pytest

from holon_actors import DurableEngine, Engine, MeshNode, Router, blocking, flow
from holon_actors.distributed import Coordinator, Worker
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.integrations.http import HttpClient, HttpServer
from holon_actors.mesh import StaticDiscovery
from holon_actors.serving import Batch, Call, Catalog, Code, FlowServer
from holon_actors.serving.call import code_of_error
from tests.distributed.processes import Started
from tests.mesh.processes import holon
from tests.promises import ending_flows as ending

pytestmark = pytest.mark.system

CLASSES = {
    "cancelled": "FlowExited",
    "stop": "RuntimeError",
    "exit": "FlowExited",
    "interrupt": "FlowExited",
    "generator-exit": "FlowExited",
    "timeout": "TimeoutError",
    "nested-timeout": "ExecutionTimeout",
    "nested-service": "ServiceNotFound",
    "config": "ConfigError",
    "own-name": "FlowInputError",
    "rejected": "NotFound",
}
ENDS = {
    kind: (name, Code.REJECTED if kind == "rejected" else Code.FAILED)
    for kind, name in CLASSES.items()
}
OF_INPUTS = [
    ("welcome", "seven", Code.INVALID_INPUT),
    ("welcome", 7, Code.FAILED),
    ("nests", 1, Code.FAILED),
    ("checked", 20, Code.INVALID_INPUT),
    ("checked", 7, Code.REJECTED),
    ("doubles", 7, Code.INVALID_INPUT),
    ("doubles_late", 7, Code.FAILED),
]
EXPECTED = {
    **{(name, kind): end for name in ("raises", "raises_async") for kind, end in ENDS.items()},
    **{(name, value): ("FlowInputError", code) for name, value, code in OF_INPUTS},
}
FLOWS = {name: getattr(ending, name) for name, _ in EXPECTED}


async def error_of(call: Awaitable[Any]) -> BaseException:
    with pytest.raises(BaseException) as raised:  # noqa: PT011  # its class is what is compared
        await call
    return raised.value


def end_of(error: BaseException) -> tuple[str, Code]:
    return type(error).__name__, code_of_error(error)


async def ends_of(execute: Any) -> dict[tuple[str, Any], tuple[str, Code]]:
    async def call(name: str, value: Any) -> Any:
        return await execute(FLOWS[name], value)

    return {key: end_of(await error_of(call(*key))) for key in EXPECTED}


@pytest.mark.parametrize("isolation", ["auto", "loop", "thread", "process"])
async def test_an_engine_reports_the_same_in_each_isolation(isolation: Any) -> None:
    async with Engine(isolation=isolation) as engine:
        assert await ends_of(engine.execute) == EXPECTED
        assert engine.stats().cancelled == 0


def test_a_blocking_engine_reports_the_same() -> None:
    ends = {}
    with blocking.Engine() as engine:
        for name, value in EXPECTED:
            with pytest.raises(Exception) as raised:  # noqa: PT011  # as above
                engine.execute(FLOWS[name], value)
            ends[name, value] = end_of(raised.value)
    assert ends == EXPECTED


@pytest.mark.parametrize("isolation", ["inline", "thread"])
async def test_a_stream_reports_the_same_after_its_items(isolation: str) -> None:
    async def read(kind: str) -> list[Any]:
        return [
            each async for each in engine.stream(ending.raises_later, kind, isolation=isolation)
        ]

    async with Engine() as engine:
        assert {kind: end_of(await error_of(read(kind))) for kind in ENDS} == ENDS


async def test_a_job_reports_the_same_for_a_step_and_for_its_own_code() -> None:
    @flow(durable=True)
    async def own(kind: str) -> None:
        raise ending.error_of(kind)

    async with DurableEngine(":memory:", flows=[*FLOWS.values(), own]) as jobs:
        assert await ends_of(jobs.execute) == EXPECTED
        assert {kind: end_of(await error_of(jobs.execute(own, kind))) for kind in ENDS} == ENDS


async def test_the_mesh_reports_the_same() -> None:
    async with (
        MeshNode("ends", port=0, flows=FLOWS) as node,
        Router(discovery=StaticDiscovery([node.endpoint])) as router,
    ):
        assert await ends_of(lambda f, value: router.call(f.meta.name, value)) == EXPECTED


async def test_a_cluster_reports_the_same_for_a_job_and_for_an_item_of_a_map() -> None:
    async with (
        Coordinator(bind="tcp://127.0.0.1:0") as coordinator,
        Worker(flows=FLOWS, join=[coordinator.endpoint]),
    ):

        async def mapped(f: Any, value: Any) -> Any:
            return [each async for each in coordinator.map(f, [value])]

        assert await ends_of(coordinator.execute) == EXPECTED
        assert await ends_of(mapped) == EXPECTED


@pytest.mark.parametrize("isolation", ["auto", "process"])
async def test_an_input_of_a_batch_ends_as_it_does_alone(isolation: Any) -> None:
    async with Engine(isolation=isolation) as engine:
        server = FlowServer(Catalog(FLOWS), engine, clock=time.monotonic, rng=random.Random(0))
        for (name, value), end in EXPECTED.items():
            alone = await server.answer(Call(flow=name, input=value))
            assert (type(alone.error).__name__, alone.code) == end
            batch = await server.answer(Call(flow=name, input=Batch([value]), each=True))
            assert end_of(batch.value.error) == end


@pytest.mark.parametrize(("serve", "connect"), [(HttpServer, HttpClient), (GrpcServer, GrpcClient)])
async def test_http_and_grpc_report_the_same_code(serve: Any, connect: Any) -> None:
    async with serve(flows=FLOWS) as server, connect(server.address) as client:
        errors: Any = {key: await error_of(client.call(*key)) for key in EXPECTED}
    assert {key: error.code for key, error in errors.items()} == {
        key: code for key, (_, code) in EXPECTED.items()
    }


COMMANDS = [
    ("welcome", "seven", 2, "FlowInputError"),
    ("welcome", 7, 1, "FlowInputError"),
    ("checked", 7, 2, "FlowInputError"),
    ("raises", "cancelled", 1, "FlowExited"),
    ("raises", "nested-service", 1, "ServiceNotFound"),
]


@pytest.fixture(scope="module")
def coordinator() -> Iterator[str]:
    started = Started("coordinator", "--bind", "tcp://127.0.0.1:0")
    worker = Started("worker", ending.__file__, "--join", started.said["address"])
    yield started.said["address"]
    assert (worker.end()[0], started.end()[0]) == (0, 0)


async def exit_of(*command: str) -> tuple[int, str]:
    code, _, errors = await holon(*command, "--json")
    return code, json.loads(errors.splitlines()[-1])["error"]["type"]


@pytest.mark.full
@pytest.mark.timeout(180)
@pytest.mark.parametrize(("name", "value", "code", "error"), COMMANDS)
async def test_commands_exit_with_the_same_code(
    coordinator: str, tmp_path: Any, name: str, value: Any, code: int, error: str
) -> None:
    target, given = f"{ending.__file__}:{name}", f"--input={json.dumps(value)}"
    store = str(tmp_path / "jobs.db")
    async with (
        MeshNode("ends", port=0, flows=FLOWS) as node,
        DurableEngine(store, flows=[FLOWS[name]]),
    ):
        commands = [
            ("run", target, given),
            ("run", target, "--each", f"--input={json.dumps([value])}"),
            ("run", target, given, f"--on={coordinator}"),
            ("debug", target, given),
            ("call", name, given, f"--on={node.endpoint}"),
            ("submit", name, given, "--wait", f"--store={store}"),
        ]
        ends = {command: await exit_of(*command) for command in commands}
    assert ends == dict.fromkeys(commands, (code, error))
