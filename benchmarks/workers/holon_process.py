"""Actors in processes of their own: the time from `spawn` to the first reply, asks, and streams.

For the first reply, the system has had one such actor before, so what starts the processes is up.
With the option `first`, each actor is the first of its system.
"""

import statistics
from collections.abc import AsyncIterator
from time import perf_counter

from benchmarks.workers._serve import on_loop, options, serve, warm_up_size
from holon_actors import Actor, ActorSystem, handler


class Echo(Actor):
    """Echoes."""

    def receive(self, message: bytes, sender: object) -> bytes:
        return message


class Model(Actor):
    """Yields short strings, as a language model does."""

    @handler
    async def tokens(self, count: int) -> AsyncIterator[str]:
        for number in range(count):
            yield f"token {number}"


async def _first_answer(system: ActorSystem) -> float:
    started = perf_counter()
    actor = system.spawn(Echo, dispatcher="process")
    await actor.ask(b"", timeout=30.0)
    took = perf_counter() - started
    actor.stop()
    return took


async def first_answers(count: int) -> float:
    """Median seconds to the first answer of an actor."""
    if "first" in options():
        return statistics.median([await _of_a_new_system() for _ in range(count)])
    async with ActorSystem("bench") as system:
        await _first_answer(system)
        return statistics.median([await _first_answer(system) for _ in range(count)])


async def _of_a_new_system() -> float:
    async with ActorSystem("bench") as system:
        return await _first_answer(system)


async def ask(count: int) -> float:
    """Sequential asks with 100 bytes per second."""
    async with ActorSystem("bench") as system:
        actor = system.spawn(Echo, dispatcher="process")
        body = bytes(100)
        for _ in range(warm_up_size(count)):
            await actor.ask(body, timeout=30.0)
        started = perf_counter()
        for _ in range(count):
            await actor.ask(body)
        return count / (perf_counter() - started)


async def stream(count: int) -> float:
    """Items of one stream per second."""
    async with ActorSystem("bench") as system:
        model = system.spawn(Model, dispatcher="process")
        async for _ in model.stream(Model.tokens(warm_up_size(count)), timeout=30.0):
            pass
        started = perf_counter()
        async for _ in model.stream(Model.tokens(count)):
            pass
        return count / (perf_counter() - started)


if __name__ == "__main__":
    serve(
        {
            "process-actor": on_loop(first_answers),
            "process-ask": on_loop(ask),
            "process-stream": on_loop(stream),
        }
    )
