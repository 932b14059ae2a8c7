"""Holon's actors with `dispatcher="thread"`, used from code without `await`."""

import threading
from time import perf_counter, process_time
from typing import Any

from benchmarks.workers._serve import serve, warm_up_size
from holon_actors import Actor, blocking


class Echo(Actor):
    """Replies with its message."""

    def receive(self, message: Any, sender: Any) -> Any:
        return message


class Player(Actor):
    """Sends each number back, one lower, until it is zero."""

    def __init__(self, done: threading.Event) -> None:
        self.done = done

    def receive(self, message: int, sender: Any) -> None:
        if message > 0:
            self.tell(sender, message - 1)
        else:
            self.done.set()


def ask(count: int) -> float:
    """The CPU seconds of both threads for one of many sequential asks."""
    with blocking.ActorSystem("bench") as system:
        echo = system.spawn(Echo, dispatcher="thread")
        for _ in range(warm_up_size(count)):
            echo.ask(1)
        started = process_time()
        for _ in range(count):
            echo.ask(1)
        return (process_time() - started) / count


def ping_pong(count: int) -> float:
    """Messages per second between two actors."""
    with blocking.ActorSystem("bench") as system:
        _exchange(system, warm_up_size(count))
        return count / _exchange(system, count)


def _exchange(system: blocking.ActorSystem, count: int) -> float:
    done = threading.Event()
    first = system.spawn(Player, done, dispatcher="thread")
    second = system.spawn(Player, done, dispatcher="thread")
    started = perf_counter()
    first.tell(count - 1, second)
    done.wait()
    return perf_counter() - started


if __name__ == "__main__":
    serve({"thread-ask": ask, "thread-ping-pong": ping_pong})
