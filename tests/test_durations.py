"""Where the manual allows a duration, seconds, a string and a `timedelta` mean the same."""

from __future__ import annotations

import asyncio
import math
from datetime import timedelta

import pytest

from holon_actors import ActorSystem, ConfigError, Engine, ExecutionTimeout, blocking, flow, flows
from holon_actors.distributed import Coordinator, Worker
from holon_actors.flows.route import Route
from holon_actors.integrations.grpc import GrpcClient, GrpcServer, KeepAlive
from holon_actors.integrations.http import HttpClient, HttpServer
from holon_actors.integrations.kafka import KafkaRunner
from holon_actors.integrations.redis import RedisCache, RedisLock, RedisStreamConsumer
from holon_actors.mesh import MeshNode, Router, StaticDiscovery
from holon_actors.runtime import ErrorRecovery, RateLimit, ResourceLimits, RetryBudget

CLOSED = "127.0.0.1:1"
REDIS = f"redis://{CLOSED}"


@flow(pure=True)
def double(number: int) -> int:
    return 2 * number


@flow
def count(limit: int):
    yield from range(limit)


@flow
async def forever() -> None:
    await asyncio.Event().wait()


def redis_consumer(**options):
    return RedisStreamConsumer(url=REDIS, stream="s", group="g", flow=double, **options)


def kafka_runner(**options):
    return KafkaRunner(bootstrap=CLOSED, topic="t", group="g", flow=double, **options)


# Each takes a duration, and returns the seconds that its component has made of it.
SETTINGS = {
    "batch(delay)": lambda time: flows.batch(list, 2, time).body.delay_s,
    "debounce(seconds)": lambda time: double.debounce(time).body.quiet_s,
    "throttle(seconds)": lambda time: double.throttle(time).body.distance_s,
    "memoize(ttl)": lambda time: double.memoize(ttl=time).body.ttl_s,
    "ErrorRecovery(delay)": lambda time: ErrorRecovery(delay=time).delay,
    "ErrorRecovery(max_delay)": lambda time: ErrorRecovery(max_delay=time).max_delay,
    "RetryBudget(window)": lambda time: RetryBudget(window=time).window,
    "RateLimit(interval)": lambda time: RateLimit(1, time).interval,
    "ResourceLimits(cpu_time)": lambda time: ResourceLimits(cpu_time=time).cpu_time_s,
    "ResourceLimits(sample_interval)": (
        lambda time: ResourceLimits(sample_interval=time).sample_interval
    ),
    "Engine(ageing)": lambda time: Engine(ageing=time)._ageing_s,
    "Engine(kill_grace)": lambda time: Engine(kill_grace=time)._kill_grace_s,
    "HttpServer(timeout)": lambda time: HttpServer(flows=[double], timeout=time)._timeout_s,
    "HttpServer(drain_delay)": (
        lambda time: HttpServer(flows=[double], drain_delay=time)._drain_delay_s
    ),
    "GrpcServer(timeout)": lambda time: GrpcServer(flows=[double], timeout=time)._timeout_s,
    "GrpcServer(drain_delay)": (
        lambda time: GrpcServer(flows=[double], drain_delay=time)._drain_delay_s
    ),
    "KafkaRunner(timeout)": lambda time: kafka_runner(timeout=time)._settings.timeout,
    "RedisStreamConsumer(timeout)": lambda time: redis_consumer(timeout=time)._settings.timeout,
    "RedisCache(ttl)": lambda time: RedisCache(url=REDIS, ttl=time).wrap(double).body.ttl_s,
    "RedisLock(ttl)": lambda time: RedisLock(url=REDIS, name="n", ttl=time)._ttl_ms / 1000,
}


@pytest.mark.parametrize("duration", [20, "20s", timedelta(seconds=20)], ids=repr)
@pytest.mark.parametrize("setting", SETTINGS)
def test_a_setting_takes_each_form_of_a_duration(setting, duration):
    assert SETTINGS[setting](duration) == 20


@pytest.mark.parametrize("duration", ["soon", timedelta(seconds=-1), -1, True], ids=repr)
@pytest.mark.parametrize("setting", SETTINGS)
def test_a_setting_names_itself_when_it_rejects_a_duration(setting, duration):
    with pytest.raises(ConfigError, match=setting.partition("(")[2].removesuffix(")")):
        SETTINGS[setting](duration)


def test_the_delays_of_a_recovery_are_compared_and_kept_in_seconds():
    assert ErrorRecovery(delay="9s", max_delay="1min") == ErrorRecovery(delay=9, max_delay=60)
    assert ErrorRecovery(max_delay=math.inf).max_delay == math.inf
    with pytest.raises(ConfigError, match="at least delay='1min'"):
        ErrorRecovery(delay="1min", max_delay="9s")


async def test_an_execution_times_out_after_a_duration():
    async with Engine() as engine:
        with pytest.raises(ExecutionTimeout):
            await engine.execute(forever, timeout="1ms")
        execution = engine.submit(forever, timeout=timedelta(days=1))
        await engine.shutdown("0s")
        assert (execution.timeout, execution.cancelled()) == (86_400, True)


def test_a_blocking_execution_waits_for_a_duration():
    with blocking.Engine() as engine:
        assert engine.submit(double, 2).result("1min") == 4


@pytest.mark.system
async def test_http_takes_durations():
    route = Route("POST /double", timeout=timedelta(minutes=1))
    async with (
        HttpServer(flows={route: double, "count": count}, port=0) as server,
        HttpClient(f"http://127.0.0.1:{server.port}") as client,
    ):
        assert await client.call("double", 2, timeout="1min") == 4
        assert [item async for item in client.stream("count", 2, timeout="1min")] == [0, 1]
        assert await server.drain("1min") == 0


@pytest.mark.system
async def test_grpc_takes_durations():
    keepalive = KeepAlive(interval=timedelta(hours=1))
    async with (
        GrpcServer(flows=[double, count], port=0, keepalive=keepalive) as server,
        GrpcClient(f"127.0.0.1:{server.port}") as client,
    ):
        assert await client.call("double", 2, timeout="1min") == 4
        assert [item async for item in client.stream("count", 2, timeout="1min")] == [0, 1]
        assert await server.drain("1min") == 0


@pytest.mark.system
async def test_a_mesh_takes_durations():
    bind = "tcp://127.0.0.1:0"
    async with (
        MeshNode("node", flows=[double, count], bind=bind, drain_delay="0s") as node,
        Router(discovery=StaticDiscovery([node.endpoint]), timeout="1min") as router,
    ):
        assert await node.call("double", 2, timeout="1min") == 4
        assert await router.call("double", 2) == 4
        assert await router.call("double", 2, timeout="1min") == 4
        assert [item async for item in router.stream("count", 2, timeout="1min")] == [0, 1]
        assert await node.drain("1min") == 0


@pytest.mark.system
@pytest.mark.parametrize(
    "make_server",
    [
        lambda: HttpServer(flows=[double], port=0),
        lambda: GrpcServer(flows=[double], port=0),
        lambda: MeshNode("node", flows=[double], bind="tcp://127.0.0.1:0"),
        lambda: Worker(flows=[double], bind="tcp://127.0.0.1:0"),
        lambda: Coordinator(bind="tcp://127.0.0.1:0"),
    ],
    ids=["http", "grpc", "node", "worker", "coordinator"],
)
@pytest.mark.parametrize("timeout", [None, "1min"])
async def test_every_drain_takes_a_duration_or_no_limit(make_server, timeout):
    async with make_server() as server:
        assert await server.drain(timeout) == 0
        assert not server.ready


async def test_a_system_may_shut_down_without_a_limit():
    async with ActorSystem() as system:
        report = await system.shutdown(None)
    assert not report.abandoned


@pytest.mark.slow
@pytest.mark.parametrize("time", [60, "1min", timedelta(minutes=1)])
def test_durable_waits_take_durations(time):
    with blocking.DurableEngine(":memory:", flows=[double]) as engine:
        assert engine.submit(double, 2).result(timeout=time) == 4
        engine.shutdown(timeout=time)


@pytest.mark.slow
def test_an_invalid_duration_leaves_a_durable_engine_running():
    with blocking.DurableEngine(":memory:", flows=[double]) as engine:
        with pytest.raises(ConfigError, match="shutdown"):
            engine.shutdown(timeout="soon")
        assert engine.submit(double, 2).result() == 4
