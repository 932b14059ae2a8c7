"""Finds what ordinary operations leave behind: payloads, their bytes, and entries of tables.

A *payload* stands for a user's large value. A *table* is any container that is an attribute of one
of Holon's objects or modules. The garbage collector is off meanwhile, because a busy process may
run its full collection only once in many minutes.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import sys
import tracemalloc
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from types import MemberDescriptorType

from holon_actors import register_message

__all__ = ["Operation", "Payload", "assert_no_leftovers"]

Operation = Callable[[], Awaitable[object]]

_WARM_UP_ROUNDS = 4
_ROUNDS = 16
_PAYLOAD_BYTES = 200_000
_PATIENCE_S = 30.0
_TABLES = (dict, list, set, deque)
# These tables have a limit of their own, and small entries. Each item is the start of a name.
_BOUNDED_TABLES = (
    # The addresses that a link has seen, and the peers that have left.
    *("CompressionTable.", "DecompressionTable.", "Inbound._", "IncomingSends._targets"),
    *("Outbound._numbers", "Listener._channels", "Node._alarms", "LinkLog._down"),
    *("Listener._unconnected", "EndedRef.", "Guest._sources", "LinkLog._shut_down_at"),
    "LinkLog._loss_levels",
    # The codec's idle encoders.
    *("holon_transports.codec.stored._idle_encoders", "StoredEncoder.", "Extensions."),
    # Recent events, restarts, threads and calls.
    *("EventHistory.", "Failures._past", "Threads._ending", "CallCounts.", "KnownFlows."),
    *("NodeTimings.", "Tallies.", "Tally.", "_Cause.samples", "AskDeadlines._buckets"),
    # The pools of an engine's executors and of Redis connections.
    *("Executor._runners", "ExecutorPool.", "_Tcp."),
    # The finished jobs of a coordinator.
    *("JobReports.", "JobTimes.", "JobEnded.", "JobTrace.", "StoredJob", "StoredResults."),
    *("Spans.", "Retention.", "JobLog."),
)


@register_message
@dataclass
class Payload:
    """A large value."""

    text: str = field(default_factory=lambda: "x" * _PAYLOAD_BYTES, repr=False)


async def assert_no_leftovers(operation: Operation, *, has_cycles: bool = False) -> None:
    """Repeat an operation, and fail if at least half of its rounds leave something behind.

    With `has_cycles`, payloads may wait for the garbage collector. An error needs that, because
    it refers to its frames, and they refer to whatever holds the error.
    """
    logging.disable()  # pytest keeps log records, and with them the frames of errors.
    try:
        for _ in range(_WARM_UP_ROUNDS):
            await operation()
        gc.collect()
        gc.disable()
        before = _take_census()
        tracemalloc.start()
        for _ in range(_ROUNDS):
            await operation()
        if not has_cycles:
            await _assert_freed(lambda: _count_payloads() - before)
        await _assert_freed(lambda: _count_after_collection(before))
    finally:
        tracemalloc.stop()
        gc.enable()
        logging.disable(logging.NOTSET)


async def _assert_freed(count_new: Callable[[], Mapping[str, int]]) -> None:
    """Wait until `count_new` has few of each kind. Threads and peers let go a moment later."""
    clock = asyncio.get_running_loop().time
    gives_up_at = clock() + _PATIENCE_S
    pause_s = 0.01
    while leftovers := {name: new for name, new in count_new().items() if new >= _ROUNDS / 2}:
        assert clock() < gives_up_at, leftovers
        await asyncio.sleep(pause_s)
        pause_s = min(2 * pause_s, 1.0)


def _purge_cancelled_timers() -> None:
    """Have asyncio drop its cancelled timers, whose contexts may refer to systems that have ended.

    It does so in its next iteration, if they are most of over 100 timers.
    """
    loop = asyncio.get_running_loop()
    for _ in range(200):
        loop.call_later(3600, print).cancel()


def _count_after_collection(before: Counter[str]) -> Counter[str]:
    _purge_cancelled_timers()
    gc.collect()
    traced_bytes, _ = tracemalloc.get_traced_memory()
    growth = _take_census() - before
    growth["the bytes of payloads"] = traced_bytes // _PAYLOAD_BYTES
    return growth


def _count_payloads() -> Counter[str]:
    return Counter(payloads=sum(type(value) is Payload for value in gc.get_objects()))


def _take_census() -> Counter[str]:
    """Return the number of payloads, and the lengths of the tables, by name."""
    census = _count_payloads()
    owners: list[tuple[str, object]] = [
        (name, module) for name, module in sys.modules.copy().items() if name.startswith("holon")
    ]
    for value in gc.get_objects():
        cls = type(value)
        if str(cls.__module__).startswith("holon"):
            owners.append((cls.__name__, value))
    for owner_name, owner in owners:
        for name, value in _read_attributes(owner):
            if issubclass(type(value), _TABLES):
                table = f"{owner_name}.{name}"
                if not table.startswith(_BOUNDED_TABLES):
                    census[table] += len(value)  # type: ignore[arg-type]
    return census


def _read_attributes(owner: object) -> Iterator[tuple[str, object]]:
    """Yield the attributes in an object's dict and slots, without calling its `__getattr__`."""
    with suppress(AttributeError):
        yield from list(object.__getattribute__(owner, "__dict__").items())
    for cls in type(owner).__mro__:
        for name in vars(cls).get("__slots__", ()):
            slot = vars(cls).get(name)
            if type(slot) is MemberDescriptorType:
                with suppress(AttributeError):
                    yield name, slot.__get__(owner)
