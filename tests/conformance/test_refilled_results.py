"""Holds every way of running to "Changing a value afterwards" in docs/values.md.

A row of the table is a way with the place where its code runs, and a column is a kind of result.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from enum import Enum
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pytest

from tests.conformance import refills
from tests.conformance.refills import LENGTH, NUMBERS, Refill


class Exemption(Enum):
    """The exceptions to the rule, by the start of their row in the manual."""

    SAME_PROCESS = "A result within one process"
    OVERLAP = "Overlapping calls"
    BROADCAST = "The replies to a pool's broadcast"


class Way(NamedTuple):
    """`places` has the exemption for each dispatcher or isolation, or None if the rule holds."""

    run: Callable[..., Any]
    places: dict[str, Exemption | None]
    mark: Any = pytest.mark.system
    fixtures: tuple[str, ...] = ()


def unless_in_process(exemption: Exemption) -> dict[str, Exemption | None]:
    return {"loop": exemption, "thread": exemption, "process": None}


HOLDS = dict.fromkeys(("loop", "thread", "process"))
STREAMED = dict.fromkeys(("loop", "thread"))  # A generator cannot run in a worker process.
LOCAL = unless_in_process(Exemption.SAME_PROCESS)
OVERLAPPING = unless_in_process(Exemption.OVERLAP)
# A consumer runs a sync flow in batches, which record each result.
CONSUMED = HOLDS | {"loop": Exemption.OVERLAP}
WAYS = {
    "local actor": Way(refills.local_actor, LOCAL),
    "asker in a process": Way(refills.asker_in_process, HOLDS),
    "actor on another node": Way(refills.remote_actor, HOLDS),
    "remote child": Way(refills.remote_child, HOLDS),
    "stream of a local actor": Way(refills.local_stream, HOLDS),
    "stream of a remote child": Way(refills.remote_child_stream, HOLDS),
    "pool on another node": Way(partial(refills.remote_pool, "round-robin"), HOLDS),
    "pool with one queue": Way(partial(refills.remote_pool, "first-free"), HOLDS),
    "broadcast": Way(
        partial(refills.remote_pool, "broadcast"), unless_in_process(Exemption.BROADCAST)
    ),
    "mesh calls": Way(partial(refills.calls, refills.mesh), OVERLAPPING),
    "HTTP calls": Way(partial(refills.calls, refills.http), OVERLAPPING),
    "gRPC calls": Way(partial(refills.calls, refills.grpc), OVERLAPPING),
    "mesh stream": Way(partial(refills.stream, refills.mesh), STREAMED),
    "HTTP stream": Way(partial(refills.stream, refills.http), STREAMED),
    "gRPC stream": Way(partial(refills.stream, refills.grpc), STREAMED),
    "cluster items": Way(refills.cluster_items, HOLDS),
    "cluster slices": Way(refills.cluster_slices, HOLDS),
    "submitted slices": Way(partial(refills.cluster_slices, is_submitted=True), HOLDS),
    "submitted jobs": Way(refills.cluster_jobs, HOLDS),
    "engine calls": Way(refills.engine_calls, LOCAL),
    "engine stream": Way(refills.engine_stream, dict.fromkeys(STREAMED, Exemption.SAME_PROCESS)),
    "Redis": Way(refills.redis, CONSUMED, pytest.mark.services("redis"), ("redis_url",)),
    "Kafka": Way(refills.kafka, CONSUMED, pytest.mark.services("kafka"), ("bootstrap",)),
    "steps": Way(refills.steps, HOLDS),
    "concurrent steps": Way(partial(refills.steps, are_concurrent=True), OVERLAPPING),
    "concurrent jobs": Way(refills.stored_jobs, OVERLAPPING),
    "entity": Way(refills.entity, {"loop": None}),
}
EXPECTED = np.repeat(NUMBERS, LENGTH).reshape(-1, LENGTH)


def list_cells() -> Iterator[Any]:
    """Yield the cells of the table. A tier runs one for each way."""
    for name, way in WAYS.items():
        main_place = "thread" if "thread" in way.places else "loop"
        for place in way.places:
            for kind in ("list", "array", "read-only view"):
                marks = [way.mark]
                if (place, kind) != (main_place, "array"):
                    marks.append(pytest.mark.full)
                yield pytest.param(way, place, kind, id=f"{name}, {place}, {kind}", marks=marks)


@pytest.fixture
def addresses(request, way):
    return [request.getfixturevalue(name) for name in way.fixtures]


@pytest.mark.timeout(300)  # This includes the start of a broker.
@pytest.mark.parametrize(("way", "place", "kind"), list(list_cells()))
async def test_a_refilled_result_arrives_as_the_manual_says(way, place, kind, addresses):
    exemption = way.places[place]
    # Timing decides what these two deliver without a copy, so the manual's advice is tested.
    needs_copy = exemption in (Exemption.OVERLAP, Exemption.BROADCAST)
    results = await way.run(Refill(kind, needs_copy), place, *addresses)
    if exemption is Exemption.SAME_PROCESS:
        assert np.array_equal(results, np.full_like(EXPECTED, NUMBERS[-1]))
    else:
        assert np.array_equal(results, EXPECTED)


@pytest.mark.system
@pytest.mark.parametrize("name", ["mesh stream", "submitted slices"])
async def test_an_array_that_is_read_only_between_its_refills_is_recorded_too(name):
    results = await WAYS[name].run(Refill("read-only array"), "loop")
    assert np.array_equal(results, EXPECTED)


@pytest.mark.parametrize("exemption", Exemption)
def test_the_manual_states_each_exception(exemption):
    page = Path(__file__).parents[2] / "docs" / "values.md"
    assert f"\n| {exemption.value}" in page.read_text()
