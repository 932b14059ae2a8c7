"""`stream(buffer=)`, and the warning for a caller that holds up an actor without it."""

import asyncio
import math
from contextlib import aclosing

import pytest

from holon_actors import Actor, ActorSystem, ConfigError, blocking, handler
from holon_actors.testing import Simulation
from tests.actors.kernel.narrators import Narrator
from tests.actors.kernel.test_streams import anywhere, pages, read, read_until_error
from tests.actors.kit import PATIENT, Collector, virtual


class Ticker(Actor):
    @handler
    def tick(self):
        yield from range(200)

    @handler(concurrent=2)
    async def tick_aside(self):
        for number in self.tick():
            yield number


@anywhere
async def test_buffered_items_and_their_error_outlast_the_actor(place, scene):
    narrator = scene.spawn("narrator", place, Narrator)
    stream = narrator.stream(Narrator.recite(300, "unknown"), buffer=300)
    await anext(stream)
    assert await narrator.ask(Narrator.get_count()) == 300
    narrator.stop()
    await narrator.wait_stopped()
    assert await read_until_error(stream) == (pages(300)[1:], KeyError)


@pytest.mark.parametrize("buffer", [0, 1, 32, 100, 500])
@virtual
async def test_an_endless_generator_fills_the_buffer_and_then_waits(buffer):
    async with ActorSystem("test") as system:
        narrator = system.spawn(Narrator, system.spawn(Collector, []))
        async with aclosing(narrator.stream(Narrator.recite(), buffer=buffer)) as stream:
            await anext(stream)
            await asyncio.sleep(1)
        assert buffer < await narrator.ask(Narrator.get_count()) <= buffer + 64


def test_a_blocking_reference_with_a_buffer_leaves_the_actor_to_others():
    with blocking.ActorSystem("script", **PATIENT) as system:
        ticker = system.spawn(Ticker)
        stalled = ticker.stream(Ticker.tick(), buffer=math.inf)
        first = next(stalled)
        assert list(ticker.stream(Ticker.tick())) == [first, *stalled]


@pytest.mark.parametrize("buffer", [-1, 1.5, 2.0, True, None, "64", math.nan, -math.inf])
async def test_an_invalid_buffer_raises_when_the_iteration_starts(scene, buffer):
    stream = scene.system.spawn(Ticker).stream(Ticker.tick(), buffer=buffer)
    with pytest.raises(ConfigError, match="buffer="):
        await anext(stream)


async def stall_twice(system, message, seconds, buffer=0):
    for _ in range(2):
        stream = system.spawn(Ticker).stream(message, buffer=buffer)
        await anext(stream)
        await asyncio.sleep(seconds)
        assert await read(stream) == list(range(1, 200))


@pytest.mark.parametrize(
    ("method", "seconds", "buffer", "warning_count"),
    [("tick", 11, 0, 1), ("tick", 9, 0, 0), ("tick", 11, 200, 0), ("tick_aside", 11, 0, 0)],
)
@virtual
async def test_a_caller_that_holds_up_an_actor_gets_one_warning(
    caplog, method, seconds, buffer, warning_count
):
    async with ActorSystem("test") as system:
        await stall_twice(system, getattr(Ticker, method)(), seconds, buffer)
    assert len(caplog.messages) == warning_count
    assert all("Ticker.tick" in text and "buffer=" in text for text in caplog.messages)


def test_a_simulation_does_not_warn_of_a_slow_caller(caplog):
    async def main(sim):
        await stall_twice(sim.node("app"), Ticker.tick(), 11)

    Simulation().run(main)
    assert not caplog.messages


async def test_an_item_that_cannot_tell_its_size_arrives(scene):
    class Sparse:
        @property
        def nbytes(self):
            raise RuntimeError("nbytes is not defined for sparse tensors")

    class Encoder(Actor):
        @handler
        def encode(self):
            yield Sparse()

    (item,) = await read(scene.system.spawn(Encoder).stream(Encoder.encode()))
    assert isinstance(item, Sparse)
