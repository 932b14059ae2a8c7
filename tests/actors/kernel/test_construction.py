"""The constructors of actors on threads."""

from __future__ import annotations

import asyncio
import threading
from contextvars import ContextVar
from typing import Any

import pytest

from holon_actors import Actor, ActorFailed, ActorStopped, ActorSystem, NameTaken, blocking
from tests.actors.kit import LOOP, Boom, Echo, Heard, Ping, ended

CALLER: ContextVar[str] = ContextVar("CALLER", default="nobody")


class Where(Actor):
    """Answers with the threads that have run its constructor and its handler."""

    def __init__(self) -> None:
        self.made_in = threading.current_thread()

    def receive(self, message: Any, sender: Any) -> Any:
        return self.made_in, threading.current_thread()


class Called(Actor):
    """Answers with the value that a context variable had in its constructor."""

    def __init__(self) -> None:
        self.caller = CALLER.get()

    def receive(self, message: Any, sender: Any) -> Any:
        return self.caller


class Broken(Actor):
    def __init__(self, error: BaseException) -> None:
        raise error


class Asks(Actor):
    """Asks another actor in its constructor."""

    def __init__(self, other: Any, error: BaseException | None = None) -> None:
        self.first = self.ask_blocking(other, Ping())
        if error is not None:
            raise error

    def receive(self, message: Any, sender: Any) -> Any:
        return self.first


async def test_constructor_and_handler_share_a_thread(system: ActorSystem) -> None:
    for spawn in system.spawn, lambda *a, **k: asyncio.to_thread(system.spawn, *a, **k):
        ref: Any = spawn(Where, dispatcher="thread")
        ref = await ref if asyncio.iscoroutine(ref) else ref
        made_in, handled_in = await ref.ask("where")
        assert made_in is handled_in is not LOOP


async def test_the_constructor_has_the_context_variables_of_the_caller(system: ActorSystem) -> None:
    CALLER.set("ada")
    assert await system.spawn(Called, dispatcher="thread").ask("who") == "ada"
    ref: Any = await asyncio.to_thread(system.spawn, Called, dispatcher="thread")
    assert await ref.ask("who") == "ada"


@pytest.mark.parametrize("error", [Boom(), SystemExit(1)])
async def test_spawn_raises_the_error_of_the_constructor_and_the_name_is_free(
    system: ActorSystem, error: BaseException
) -> None:
    def spawn(cls: type[Actor], *args: Any) -> Any:
        return system.spawn(cls, *args, dispatcher="thread", name="ada")

    for _ in range(3):
        with pytest.raises(type(error)) as caught:
            spawn(Broken, error)
        assert caught.value is error
    if isinstance(error, Boom):
        with pytest.raises(Boom):
            await asyncio.to_thread(spawn, Broken, error)
    assert await spawn(Where).ask("where")
    with pytest.raises(NameTaken):
        spawn(Where)


async def test_a_constructor_that_blocks_does_not_block_the_loop(system: ActorSystem) -> None:
    reached, let_go = threading.Event(), threading.Event()

    class Connects(Actor):
        def __init__(self) -> None:
            reached.set()
            assert let_go.wait(30)

    spawning = asyncio.create_task(asyncio.to_thread(system.spawn, Connects, dispatcher="thread"))
    assert await asyncio.to_thread(reached.wait, 30)
    assert await system.spawn(Echo).ask(Ping()) == "pong"
    assert not spawning.done()
    let_go.set()
    assert (await spawning).is_alive


async def test_a_kill_ends_the_wait_for_a_constructor(system: ActorSystem) -> None:
    reached, let_go = threading.Event(), threading.Event()
    refs: list[Any] = []

    class Connects(Actor):
        def __init__(self) -> None:
            refs.append(self.ref)
            reached.set()
            assert let_go.wait(30)

    spawning = asyncio.create_task(asyncio.to_thread(system.spawn, Connects, dispatcher="thread"))
    assert await asyncio.to_thread(reached.wait, 30)
    refs[0].kill()
    try:
        async with asyncio.timeout(30):
            assert not (await spawning).is_alive
    finally:
        let_go.set()


async def test_a_constructor_may_ask_and_spawn(system: ActorSystem) -> None:
    class Parent(Actor):
        def __init__(self) -> None:
            self.child = self.spawn(Echo)

        def receive(self, message: Any, sender: Any) -> Any:
            return self.ask_blocking(self.child, message)

    class Elsewhere(Asks):
        def __init__(self, other: Any) -> None:
            self.first = asyncio.run(other.ask(Ping()))

    echo = system.spawn(Echo)
    for cls, args in ((Asks, (echo,)), (Elsewhere, (echo,)), (Parent, ())):
        assert await system.spawn(cls, *args, dispatcher="thread").ask(Ping()) == "pong"
        other = await asyncio.to_thread(system.spawn, cls, *args, dispatcher="thread")
        assert await other.ask(Ping()) == "pong"


@pytest.mark.parametrize("routing", ["round-robin", "first-free"])
async def test_a_constructor_may_ask_a_pool_from_a_loop_of_its_own(
    system: ActorSystem, routing: Any
) -> None:
    class Elsewhere(Asks):
        def __init__(self, other: Any) -> None:
            self.first = asyncio.run(other.ask(Ping()))

    pool = system.spawn_pool(Echo, routing=routing)
    assert await system.spawn(Elsewhere, pool, dispatcher="thread").ask(Ping()) == "pong"


async def test_the_supervisor_gets_the_error_if_spawn_cannot_wait(system: ActorSystem) -> None:
    failures = Heard(system, ActorFailed)
    echo = system.spawn(Echo)
    ref = system.spawn(Asks, echo, Boom(), dispatcher="thread")  # needs the loop that runs this
    await ended(system, ref)
    assert {type(failed.error) for failed in failures} == {Boom}
    with pytest.raises(ActorStopped) as caught:
        await ref.ask("x")
    assert isinstance(caught.value.__cause__, Boom)
    with pytest.raises(Boom):
        await asyncio.to_thread(system.spawn, Asks, echo, Boom(), dispatcher="thread")


def test_a_constructor_may_use_the_blocking_interface() -> None:
    class Outside(Actor):
        def __init__(self, other: Any) -> None:
            self.first = other.ask(Ping())

        def receive(self, message: Any, sender: Any) -> Any:
            return self.first

    class Spawns(Actor):
        def receive(self, message: Any, sender: Any) -> Any:
            return self.spawn(Outside, message, dispatcher="thread")

    with blocking.ActorSystem("test") as system:
        echo = system.spawn(Echo)
        assert system.spawn(Outside, echo, dispatcher="thread").ask("x") == "pong"
        inner = system.spawn(Spawns).ask(echo)  # spawns on the event loop
        assert system.ref(inner.address).ask("x") == "pong"
