"""What cannot work ends in one clear error, which names the task and the worker."""

from __future__ import annotations

import asyncio
import threading
from contextlib import suppress
from types import MappingProxyType
from typing import Any, NamedTuple

import pytest
from holon_transports import CodecError, EndpointRefused

import holon_actors
from holon_actors import ConfigError, FlowInputError, context, flow
from holon_actors.actors import InvalidAddress
from holon_actors.distributed import (
    Coordinator,
    CoordinatorClient,
    CoordinatorUnreachable,
    JobError,
    JobTimeout,
    NotPartitionable,
    NoWorkers,
    PoisonTask,
    Worker,
)
from holon_actors.distributed.client import open_job
from holon_actors.distributed.client.results import joined
from holon_actors.jobs import JobNotFound
from holon_actors.testing import Simulation
from tests.distributed.kit import run_cluster, working
from tests.durable.codec.test_extreme_values import EXTREMES


@flow
async def double(x: int) -> int:
    if x == 13:
        raise ValueError("13 is unlucky")
    return 2 * x


@flow
async def total(data: list[int], offset: int = 0) -> int:
    return sum(data) + offset


@flow
async def squares(data: list[int]) -> list[int]:
    return [x * x for x in data]


@flow
async def lock(x: int) -> Any:
    return threading.Lock() if x == 7 else x


@flow
async def grow(size: int) -> bytes:
    return bytes(size)


@flow(idempotent=False)
async def pay(amount: int) -> int:
    await asyncio.sleep(10.0)
    return amount


@flow
async def doze(seconds: float) -> float:
    await asyncio.sleep(seconds)
    return seconds


@flow
async def absent(x: int) -> int:
    return x


@flow(name="double", version="9")
async def newer(x: int) -> int:
    return x


FLOWS = [double, total, squares, lock, pay, doze]


def notes(error: pytest.ExceptionInfo[BaseException]) -> str:
    return "\n".join(getattr(error.value, "__notes__", []))


def test_a_flow_that_no_worker_has_is_named_with_the_workers() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        with pytest.raises(NoWorkers, match=r"no worker serves flow 'absent'; workers: w1, w2"):
            await coordinator.execute(absent, 1)
        with pytest.raises(NoWorkers, match=r"flow 'double' in version 9; workers: w1, w2"):
            await coordinator.execute(newer, 1)

    run_cluster(scenario, FLOWS)


def test_input_that_cannot_be_sent_names_the_task() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        with pytest.raises(CodecError) as error:
            await coordinator.execute("double", threading.Lock())
        assert "input of task 0 of flow 'double'" in notes(error)
        with pytest.raises(CodecError) as error:
            _ = [x async for x in coordinator.map("double", [1, 2, threading.Lock()])]
        assert "input of task 2 of flow 'double'" in notes(error)
        with pytest.raises(CodecError) as error:
            await coordinator.submit("total", [1, threading.Lock()], partition="data")
        assert "input of task 1 of flow 'total'" in notes(error)
        data = {"data": [1], "offset": threading.Lock()}
        with pytest.raises(CodecError) as error:
            await coordinator.execute("total", data, partition="data")
        assert "parameters of flow 'total'" in notes(error)
        assert await coordinator.jobs() == []

    run_cluster(scenario, FLOWS)


def test_what_is_too_large_for_a_link_names_the_task_and_the_worker() -> None:
    size = 3 * 2**30  # zeros that are never read take no memory

    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        with pytest.raises(CodecError, match=f"{size} bytes") as error:
            await coordinator.execute("grow", bytes(size))
        assert "input of task 0 of flow 'grow'" in notes(error)
        with pytest.raises(CodecError, match=f"{size} bytes") as error:
            await coordinator.execute(grow, size)
        assert "task 0 of flow 'grow', on worker w" in notes(error)

    run_cluster(scenario, [grow])


def test_a_result_that_cannot_be_sent_names_the_task_and_the_worker() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        with pytest.raises(CodecError) as error:
            _ = [x async for x in coordinator.map(lock, range(20))]
        assert "task 7 of flow 'lock', on worker w" in notes(error)

    run_cluster(scenario, FLOWS)


def test_a_result_that_the_client_cannot_read_names_the_task_and_ends_only_its_job(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def unknown_class(_packed: Any) -> Any:
        raise CodecError("the class shop.Order is not known here")

    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        other = await coordinator.submit(doze, 5.0)
        with monkeypatch.context() as patch:
            patch.setattr(open_job, "unpack", unknown_class)
            with pytest.raises(CodecError, match=r"shop\.Order") as raised:
                async with asyncio.timeout(1.0):
                    await coordinator.execute(double, 1)
        assert raised.value.__notes__[-1] == "task 0 of flow 'double'"
        assert await other == 5.0

    run_cluster(scenario, [double, doze])


def test_an_error_of_a_task_names_the_task_and_the_worker() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        with pytest.raises(ValueError, match="13 is unlucky") as error:
            _ = [x async for x in coordinator.map(double, range(50))]
        assert "task 13 of flow 'double', on worker w" in notes(error)

    run_cluster(scenario, FLOWS)


def test_input_that_does_not_fit_is_refused_before_it_travels() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        for attempt in (
            coordinator.execute(absent, "one"),
            coordinator.submit(absent, "one"),
            coordinator.execute(total, ["one"], partition="data"),
        ):
            with pytest.raises(FlowInputError, match="should be a valid integer"):
                await attempt
        with pytest.raises(FlowInputError) as error:
            _ = [x async for x in coordinator.map(absent, [1, 2, "three"])]
        assert "input of task 2 of flow 'absent'" in notes(error)
        with pytest.raises(FlowInputError, match=r"partition='dta'.*no such parameter.*data"):
            await coordinator.execute(total, [1], partition="dta")

    run_cluster(scenario, FLOWS)


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ({"timeout": "5"}, "timeout='5':"),
        ({"timeout": float("nan")}, "timeout=nan:"),
        ({"priority": "high"}, "priority='high': .*integer"),
        ({"priority": 1.5}, r"priority=1\.5: .*integer"),
        ({"priority": 2**70}, "priority=1180591620717411303424: .*integer"),
        ({"hash_key": 7}, "hash_key=7: .*string"),
        ({"id": 7}, "id=7: .*string"),
        ({"id": "a\nb"}, "id=.*printable"),
        ({"id": "x" * 256}, "id=.*255 characters"),
        ({"reduce": 7, "partition": "data"}, "reduce=7: .*function"),
        ({"reduce": sum}, "needs partition="),
    ],
)
def test_arguments_that_no_coordinator_would_take_are_refused_at_once(
    arguments: dict[str, Any], text: str
) -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        with pytest.raises(ConfigError, match=text):
            await coordinator.submit(total, [1, 2], **arguments)
        if "id" not in arguments:
            with pytest.raises(ConfigError, match=text):
                await coordinator.execute(total, [1, 2], **arguments)
        assert await coordinator.jobs() == []

    run_cluster(scenario, FLOWS)


def test_a_context_that_cannot_be_sent_is_refused_at_once() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        with context(lock=threading.Lock()).active(), pytest.raises(CodecError) as error:
            await coordinator.execute(total, [1, 2])
        assert "context of flow 'total'" in notes(error)

    run_cluster(scenario, FLOWS)


def test_a_range_can_be_partitioned() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        numbers = range(1_000)
        assert await coordinator.execute(total, numbers, partition="data", reduce=sum) == 499_500
        both = {"data": numbers, "offset": 0}
        assert await coordinator.execute(total, both, partition="data", reduce=sum) == 499_500

    run_cluster(scenario, FLOWS)


def test_an_empty_data_set_has_an_empty_result() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        assert await coordinator.execute(squares, [], partition="data") == []
        assert await coordinator.execute(total, [], partition="data", reduce=sum) == 0
        assert await (await coordinator.submit(squares, [], partition="data")) == []
        assert [x async for x in coordinator.map(double, [])] == []

    run_cluster(scenario, FLOWS)


@pytest.mark.parametrize("data", [{1, 2}, {"a": 1}, 5, None, iter([1])])
def test_what_is_no_sequence_cannot_be_partitioned(data: Any) -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        with pytest.raises(
            NotPartitionable, match=r"partition='data': data of type \w+ cannot be sliced"
        ):
            await coordinator.execute(squares, data, partition="data")

    run_cluster(scenario, FLOWS)


def test_results_that_cannot_be_joined_ask_for_a_function() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        with pytest.raises(JobError, match=r"returns a int for each slice.*reduce=list"):
            await coordinator.execute(total, [1, 2, 3], partition="data")

    run_cluster(scenario, FLOWS)


def test_a_task_that_may_run_once_only_has_an_unknown_outcome_after_its_worker_died() -> None:
    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        paying = asyncio.ensure_future(coordinator.execute(pay, 5))
        await asyncio.sleep(1.0)
        sim.crash("w1")
        with pytest.raises(holon_actors.OutcomeUnknown, match="pay") as error:
            await paying
        assert "task 0 of flow 'pay', on worker w1" in notes(error)

    run_cluster(scenario, FLOWS, workers=1)


def test_a_task_that_ends_its_workers_is_given_up() -> None:
    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        running = asyncio.ensure_future(coordinator.execute(doze, 10.0))
        for _ in range(3):
            await asyncio.sleep(3.0)
            sim.crash("w1")
            sim.restart("w1")
        with pytest.raises(PoisonTask, match=r"task 0 of flow 'doze'.*the last: w1"):
            await running

    run_cluster(scenario, FLOWS, workers=1)


def test_a_job_that_takes_too_long_is_ended() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        with pytest.raises(JobTimeout, match=r"flow 'doze': not done after 2\.0 s"):
            _ = [x async for x in coordinator.map(doze, [0.5, 100.0], timeout=2.0)]
        assert await coordinator.execute(doze, 0.5, timeout=1.0) == 0.5
        with pytest.raises(JobTimeout, match=r"after 1\.0 s; no worker serves flow 'absent'"):
            await coordinator.execute(absent, 1, timeout=1.0)

    run_cluster(scenario, FLOWS, workers=1, slots=1)


def test_addresses_that_cannot_be_dialled_are_refused_at_once() -> None:
    for url in ("127.0.0.1:1", "tcp://127.0.0.1:0", "http://127.0.0.1:1"):
        with pytest.raises(InvalidAddress):
            Coordinator([url])
        with pytest.raises(InvalidAddress):
            CoordinatorClient(url)
        with pytest.raises(InvalidAddress):
            Worker(flows=FLOWS, join=url)


@pytest.mark.system
def test_an_address_that_is_not_loopback_needs_keys(network_url: str) -> None:
    with pytest.raises(EndpointRefused, match="keys"):
        Coordinator([network_url])
    with pytest.raises(EndpointRefused, match="keys"):
        CoordinatorClient([network_url])
    with pytest.raises(EndpointRefused, match="keys"):
        Worker(flows=FLOWS, join=[network_url])


def test_a_node_that_is_no_worker_is_named() -> None:
    async def run(sim: Simulation) -> None:
        sim.node("stranger")
        system: Any = sim.node("client")
        async with Coordinator(["sim://stranger"], system=system) as coordinator:
            with pytest.raises(NoWorkers, match=r"workers: none; sim://stranger: .*no worker"):
                await coordinator.execute(double, 1)

    Simulation(1).run(run)


def test_a_node_that_is_no_coordinator_is_named() -> None:
    async def run(sim: Simulation) -> None:
        sim.node("stranger")
        system: Any = sim.node("client")
        async with CoordinatorClient("sim://stranger", system=system) as client:
            with pytest.raises(CoordinatorUnreachable, match=r"sim://stranger: .*no coordinator"):
                await client.execute(double, 1)

    Simulation(1).run(run)


@pytest.mark.parametrize("option", ["id", "timeout", "priority", "hash_key", "wait_for_workers"])
def test_an_extreme_option_is_accepted_or_leaves_nothing_behind(option: str) -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        for value in EXTREMES:
            known = len(await coordinator.jobs())
            try:
                job = await asyncio.wait_for(coordinator.submit(double, 1, **{option: value}), 60)
            except ConfigError:
                assert len(await coordinator.jobs()) == known
            else:
                with suppress(JobTimeout, holon_actors.ExecutionTimeout):
                    assert await asyncio.wait_for(job, 60) == 2
        assert await coordinator.execute(double, 2) == 4

    run_cluster(scenario, FLOWS, workers=1, slots=1)


class Totals(NamedTuple):
    rows: int
    total: int


@pytest.mark.parametrize("part", [Totals(1, 2), frozenset({1}), MappingProxyType({"a": 1})])
async def test_structs_sets_and_mappings_of_slices_are_not_concatenated(part: Any) -> None:
    with pytest.raises(JobError, match=f"returns a {type(part).__name__} for each slice"):
        await joined([part, part], "summary")


def test_arguments_of_other_types_neither_hang_a_client_nor_stop_its_coordinator() -> None:
    async def run(sim: Simulation) -> None:
        sim.node("w1", start=working(FLOWS))
        async with (
            Coordinator(["sim://w1"], system=sim.node("main")) as coordinator,
            CoordinatorClient(["sim://main"], system=sim.node("client")) as client,
        ):
            apis: list[Any] = [coordinator, client]
            for api in apis:
                with pytest.raises(ConfigError, match=r"jobs\(most='running'\)"):
                    await api.jobs("running")
                assert await api.jobs(2**63) == []
                with pytest.raises(JobNotFound, match="an id is a string"):
                    await api.job(5)
                with pytest.raises(JobNotFound, match="an id is a string"):
                    await api.cancel(["first"])
                with pytest.raises(ConfigError, match="partition=0"):
                    await api.execute("total", [1], partition=0)
                assert await api.execute(total, {"data": [1, 2]}, each=None) == 3
                assert [each async for each in api.map(total, [{"data": [1, 2]}], ordered=0)] == [3]
            assert await (await apis[1].submit(total, [{"data": [1, 2]}], each=1)) == [3]

    Simulation(1).run(run)
