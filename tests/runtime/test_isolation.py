"""The choice of the isolation, and the message about timeouts in threads."""

from __future__ import annotations

import gc
import logging
import time
import weakref
from types import SimpleNamespace
from typing import Any

import pytest

from holon_actors.errors import ConfigError
from holon_actors.flows import flow
from holon_actors.runtime import Engine, WrongIsolation
from holon_actors.runtime.isolation.resolver import IsolationResolver
from holon_actors.testing import Simulation
from tests.runtime.sample_flows import add, add_async, echo


@flow(isolation="process")
def apart(value: Any) -> Any:
    return value


def isolation_of(chosen, asked, default="inline"):
    loop = SimpleNamespace(time=time.monotonic, is_closed=lambda: False)
    resolver = IsolationResolver("engine", default, None, loop, has_threads=True)
    return resolver.placement_of(chosen, asked).isolation


def test_the_call_decides_before_the_flow_and_the_flow_before_the_engine() -> None:
    assert isolation_of(apart, "thread") == "thread"
    assert isolation_of(apart, None) == "process"
    assert isolation_of(add, None) == "inline"


def test_auto_in_the_call_overrides_flow_and_engine() -> None:
    assert isolation_of(apart, "auto") == "thread"
    assert isolation_of(add_async, "auto") == "loop"


def test_an_async_flow_cannot_run_inline() -> None:
    with pytest.raises(WrongIsolation):
        isolation_of(add_async, None)


def test_objects_of_the_wrong_type_are_rejected() -> None:
    not_a_flow: Any = [add]
    with pytest.raises(ConfigError, match="expected a flow"):
        isolation_of(not_a_flow, None)
    not_a_name: Any = ["thread"]
    with pytest.raises(ConfigError, match="isolation"):
        isolation_of(add, not_a_name)


async def test_a_timeout_that_cannot_stop_its_flow_is_logged_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.INFO, "holon_actors.runtime.isolation")
    async with Engine() as engine:
        for _ in range(3):
            await engine.execute(echo, 1, timeout=30)
        await engine.execute(add, (1, 2))
        await engine.execute(add_async, (1, 2), timeout=30)
    (record,) = [one for one in caplog.records if one.name == "holon_actors.runtime.isolation"]
    assert "'echo'" in record.getMessage()


@pytest.mark.slow
def test_a_flow_keeps_only_the_last_engine_that_has_crashed() -> None:
    systems = weakref.WeakSet()

    async def scenario(sim):
        systems.add(sim.node("shop"))
        engine = Engine(system=sim.node("shop"))
        await engine.start()
        await engine.execute(echo, 1)
        sim.crash("shop")

    for seed in range(4):
        Simulation(seed).run(scenario)
    gc.collect()
    gc.collect()  # The first collection has only closed the coroutines of the crashed nodes.
    assert len(systems) <= 1
