"""An actor uses the blocking reference that the program has given it."""

from __future__ import annotations

import copy
import queue
from typing import Any

import pytest

from holon_actors import Actor, Terminated, blocking

pytestmark = pytest.mark.system


class Recorder(Actor):
    def __init__(self, seen: queue.SimpleQueue[Any]) -> None:
        self.seen = seen

    def receive(self, message: Any, sender: Any) -> Any:
        self.seen.put((message, sender))
        return message


class Watcher(Actor):
    watched: Any

    def __init__(self, recorder: Any) -> None:
        self.recorder = recorder

    def receive(self, message: Any, sender: Any) -> None:
        if isinstance(message, Terminated):
            self.tell(self.recorder, message.ref == self.watched)
        else:
            self.watched = message
            self.watch(message)


class Asking(Actor):
    async def receive(self, refs: Any, sender: Any) -> Any:
        return await self.ask(refs[0], "asked")


class Blocking(Actor):
    def receive(self, refs: Any, sender: Any) -> Any:
        return self.ask_blocking(refs[0], "asked")


@pytest.mark.parametrize("dispatcher", ["loop", "thread", "process"])
def test_an_actor_tells_and_watches_a_blocking_reference(dispatcher: str) -> None:
    seen: queue.SimpleQueue[Any] = queue.SimpleQueue()
    with blocking.ActorSystem(ask_timeout=30) as system:
        watcher = system.spawn(Watcher, system.spawn(Recorder, seen), dispatcher=dispatcher)
        watched = system.spawn(Actor)
        watcher.ask(watched)
        watched.stop()
        assert seen.get(timeout=30) == (True, watcher)


@pytest.mark.parametrize(
    ("kind", "dispatcher"),
    [(Asking, "loop"), (Asking, "process"), (Blocking, "thread"), (Blocking, "process")],
)
def test_an_actor_asks_a_blocking_reference(kind: type[Actor], dispatcher: str) -> None:
    with blocking.ActorSystem(ask_timeout=30) as system:
        recorder = system.spawn(Recorder, queue.SimpleQueue())
        assert system.spawn(kind, dispatcher=dispatcher).ask([recorder]) == "asked"


def test_a_copy_of_a_blocking_reference_still_blocks() -> None:
    with blocking.ActorSystem(ask_timeout=30) as system:
        recorder = system.spawn(Recorder, queue.SimpleQueue())
        assert copy.copy(recorder).ask(1) == copy.deepcopy(recorder).ask(1) == 1
