"""Rejections and the caller's identity beyond HTTP and gRPC: retries, stores, the mesh, jobs and
consumers.
"""

from __future__ import annotations

import asyncio
import hashlib
import random
from contextlib import asynccontextmanager
from datetime import UTC, datetime

import pytest
from holon_transports import codec

from holon_actors import (
    ActorSystem,
    Conflict,
    Engine,
    ErrorRecovery,
    FlowInputError,
    HolonError,
    NotFound,
    PermissionDenied,
    Rejected,
    Unauthenticated,
    as_caller,
    current_call,
    flow,
    flows,
)
from holon_actors.actors.remote.error_codec import describe, rebuild
from holon_actors.mesh import MeshNode, Router, StaticDiscovery
from holon_actors.mesh.attempts import outcome_of
from holon_actors.serving import Call, Catalog, Code, FlowServer, MemoryStore
from tests.distributed.kit import run_cluster
from tests.integrations.test_session import Broker, ScriptedConsumer
from tests.support.waiting import until


@pytest.mark.parametrize(
    ("retry_on", "attempts"),
    [(Exception, 1), (HolonError, 1), ((Exception, NotFound), 1), (Rejected, 3), (Conflict, 3)],
)
async def test_only_a_retry_on_that_names_a_rejection_retries_it(retry_on, attempts) -> None:
    runs = []

    async def save(_: None) -> None:
        runs.append(1)
        raise Conflict("changed meanwhile")

    with pytest.raises(Conflict):
        await flows.retry(save, max_retries=2, delay=0, retry_on=retry_on)(None)
    async with Engine(error_recovery=ErrorRecovery(2, delay=0, retry_on=retry_on)) as engine:
        with pytest.raises(Conflict):
            await engine.execute(flow(save), None)
    assert len(runs) == 2 * attempts


def test_a_subclass_that_a_node_does_not_know_arrives_as_its_nearest_built_in_class() -> None:
    class Suspended(PermissionDenied):
        def __str__(self) -> str:
            return "the account is suspended"

    _, *rest = describe(Suspended())
    arrived = rebuild(["elsewhere.Suspended", *rest])
    assert (type(arrived), str(arrived)) == (PermissionDenied, "the account is suspended")
    assert not hasattr(arrived, "_rejection")


def test_a_rejection_says_nothing_of_the_health_of_a_node() -> None:
    assert outcome_of(Code.REJECTED, None).outcome is outcome_of(Code.INVALID_INPUT, None).outcome


@asynccontextmanager
async def flow_server(served, store):
    async with Engine() as engine:
        clock = asyncio.get_running_loop().time
        yield FlowServer(Catalog(served), engine, clock=clock, rng=random.Random(1), store=store)


async def test_records_have_the_forms_that_servers_of_earlier_versions_read() -> None:
    async def pay(order: dict) -> None:
        raise NotFound("no account")

    store, order = MemoryStore(lambda: 0.0), {"to": "ada", "cents": 5}
    async with flow_server([pay], store) as server:
        await server.answer(Call(flow="pay", input=order, idempotency_key="k"))
    record = await store.begin("k", "", 1.0, again=False)
    as_sent = hashlib.blake2b(codec.dumps(["pay", None, order]), digest_size=16).hexdigest()
    assert (record.fingerprint, codec.loads(record.answer)[0]) == (as_sent, "failed")


@pytest.mark.parametrize("first", range(3))
async def test_the_members_of_an_input_may_come_in_any_order_under_one_key(first) -> None:
    runs = []

    async def pay(order: dict) -> int:
        runs.append(order)
        return len(runs)

    orders = [
        {"a": 1, "b": [{"x": 1, "y": 2}]},
        {"b": [{"x": 1, "y": 2}], "a": 1},
        {"a": 1, "b": [{"y": 2, "x": 1}]},
    ]
    async with flow_server([pay], MemoryStore(lambda: 0.0)) as server:
        for order in (orders[first], {"b": [], "a": 1}, *orders):
            answer = await server.answer(Call(flow="pay", input=order, idempotency_key="k"))
            assert (answer.code, answer.value) == (
                (Code.OK, 1) if order["b"] else (Code.KEY_REUSED, None)
            )


@flow
async def whoami(_: object = None) -> list[object]:
    return [current_call().caller, dict(current_call().headers)]


@flow
async def find(number: int) -> None:
    raise NotFound(f"no order {number}")


@pytest.mark.system
async def test_the_identity_and_a_rejection_cross_the_mesh() -> None:
    checked = flow(flow(abs) | flows.validate(lambda _: False, "never"), name="checked")
    async with (
        MeshNode("shop", port=0, flows=[whoami, find, checked]) as node,
        ActorSystem("caller") as system,
        Router(discovery=StaticDiscovery([node.endpoint]), system=system) as router,
    ):
        with as_caller("ada"):
            assert await router.call("whoami", None) == ["ada", {}]
        with pytest.raises(Unauthenticated):
            await router.call("whoami", None)
        with pytest.raises(NotFound, match="no order 7"):
            await router.call("find", 7)
        with pytest.raises(FlowInputError, match="never"):
            await router.call("checked", 7)
        assert (
            node.statistics["find"].calls == node.statistics["checked"].calls == {Code.REJECTED: 1}
        )


def test_the_identity_follows_a_job_and_a_rejection_comes_back() -> None:
    async def scenario(_sim, coordinator):
        with as_caller("ada"):
            assert await coordinator.execute(whoami, None) == ["ada", {}]
            assert [each[0] async for each in coordinator.map(whoami, range(5))] == ["ada"] * 5
        with pytest.raises(Unauthenticated):
            await coordinator.execute(whoami, None)
        with pytest.raises(NotFound, match="no order 7"):
            await coordinator.execute(find, 7)

    run_cluster(scenario, [whoami, find])


@pytest.mark.parametrize("is_async", [False, True])
async def test_a_consumer_tells_each_flow_of_its_record_and_does_not_retry_a_rejection(
    is_async,
) -> None:
    rejected = []

    def read(number: int) -> list[object]:
        if number == 7:
            rejected.append(number)
            raise Rejected("not seven")
        call = current_call()
        since_1970 = call.timestamp - datetime(1970, 1, 1, tzinfo=UTC)
        return [call.key.decode(), call.headers["Tenant"], since_1970.seconds]

    async def read_async(number: int) -> list[object]:
        return read(number)

    broker = Broker(*(b"%d" % number for number in range(100)))
    for number, message in enumerate(broker.new):
        message.key, message.timestamp_ms = b"%d" % number, 1000 * number
        message.headers = {"tenant": f"t{number}"}
    async with ScriptedConsumer(
        broker, read_async if is_async else read, concurrency=50, max_attempts=5
    ):
        await until(lambda: len(broker.settled) == 100)
    found = {int(each.message.place): each.result or each.reason for each in broker.settled}
    assert (found.pop(7), rejected) == ("Rejected: not seven", [7])
    assert found == {n: b'["%d", "t%d", %d]' % (n, n, n) for n in range(100) if n != 7}
