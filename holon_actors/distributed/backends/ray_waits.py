"""Frees the CPU of a Ray task while its flow waits in `ray.get` or `ray.wait`.

Ray does that only if the task's main thread waits. A flow runs in other threads, so that it can
have timeouts and parallel branches. With a flow on each CPU, the tasks that they wait for would
never start.

Ray has no hook for this. So in a worker process, the two functions get wrappers that record each
wait of another thread and then call the original. The main thread waits for the same objects.
"""

import sys
from collections.abc import Callable
from functools import cache, wraps
from threading import Event, current_thread, main_thread
from typing import Any, NamedTuple

import ray


class _Wait(NamedTuple):
    references: list[Any]
    needed: int  # The wait is over when this many of them are ready.


class FlowWaits:
    """The waits of this process's flows. `started` is set whenever one starts."""

    def __init__(self) -> None:
        self.started = Event()
        self._waits: dict[object, _Wait] = {}

    def join(self, timeout_s: float) -> None:
        """Block the main thread for as long as a flow waits, but at most for `timeout_s`."""
        for references, needed in list(self._waits.values()):
            ready, _ = ray.wait(
                references, num_returns=needed, timeout=timeout_s, fetch_local=False
            )
            if len(ready) < needed:
                self.started.set()  # The main thread has to come back to this wait at once.
                return

    def recording(self, function: Callable[..., Any], *, needs_all: bool) -> Callable[..., Any]:
        """Return the wrapper for `ray.get`, which needs all its objects, or for `ray.wait`."""

        @wraps(function)
        def record_and_call(*args: Any, **kwargs: Any) -> Any:
            if current_thread() is main_thread():
                return function(*args, **kwargs)
            references = _references_in([*args, *kwargs.values()])
            needed = len(references) if needs_all else kwargs.get("num_returns", 1)
            key = object()
            if references and needed > 0:
                self._waits[key] = _Wait(references, min(needed, len(references)))
                self.started.set()
            try:
                return function(*args, **kwargs)
            finally:
                self._waits.pop(key, None)

        return record_and_call


def _references_in(arguments: list[Any]) -> list[Any]:
    """Return the references among the arguments of a call and in their lists, each once."""
    references = set()
    for argument in arguments:
        items = argument if isinstance(argument, list) else [argument]
        for item in items:
            if isinstance(item, ray.ObjectRef):
                references.add(item)
            elif isinstance(item, ray.ObjectRefGenerator):
                references.add(item.completed())
    return list(references)


@cache
def flow_waits() -> FlowWaits:
    """Return the waits of this process. The first call installs the wrappers."""
    waits = FlowWaits()
    for name in ("get", "wait"):
        function = getattr(ray, name)
        wrapper = waits.recording(function, needs_all=name == "get")
        setattr(ray, name, wrapper)
        # A script's `from ray import get` is unpickled from the module that defines the function.
        setattr(sys.modules[function.__module__], name, wrapper)
    return waits
