"""Counts the *handlers* that code is in: `except` and `finally` blocks, and exits of `async with`.

A step in a handler is cleanup, which a cancellation must not interrupt. `sys.exception()` cannot
tell whether code is in one, as it misses a `finally` block without an error. So this module reads
the exception table of the bytecode, which is specific to CPython and may change with any version.
`tests/durable/test_handlers.py` has a table of cases, and an engine calls `is_supported`.

Holon otherwise does not infer what a program means from its bytecode. This exception stays because
the manual promises that compensation finishes. It is frozen: add no further rule to it.
"""

from __future__ import annotations

import dis
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cache
from itertools import pairwise
from os import sep
from os.path import dirname
from sys import _getframe
from types import CodeType, FrameType
from typing import Any

import holon_actors

_OWN_CODE = dirname(holon_actors.__file__) + sep  # noqa: PTH120
_CODES_MAX = 10_000
# What the compiler puts behind each handler, for an exception that is raised within it.
_END_OF_HANDLER = ["COPY", "POP_EXCEPT", "RERAISE"]

# By id, as the hash of a code object is slow. The entry keeps the object alive.
_known: dict[int, tuple[CodeType, dict[int, int]]] = {}


def handler_depth(frames: Iterable[FrameType]) -> int:
    """Return how many handlers these frames are in. Those of Holon's own code do not count."""
    return sum(_read(frame.f_code).get(frame.f_lasti, 0) for frame in frames)


def running_depth(frame: FrameType | None, until: CodeType) -> int:
    """Like `handler_depth`, for a frame and its callers. This runs for each step."""
    depth = 0
    while frame is not None and (code := frame.f_code) is not until:
        try:
            depths = _known[id(code)][1]
        except KeyError:
            depths = _read(code)
        if depths:
            depth += depths.get(frame.f_lasti, 0)
        frame = frame.f_back
    return depth


def _read(code: CodeType) -> dict[int, int]:
    known = _known.get(id(code))
    if known is None:
        if len(_known) >= _CODES_MAX:
            _known.clear()
        counts = not code.co_filename.startswith(_OWN_CODE) and is_supported()
        known = _known[id(code)] = code, _depths_of(code) if counts else {}
    return known[1]


def _depths_of(code: CodeType) -> dict[int, int]:
    """Return the depth at each offset that is in a handler."""
    if not code.co_exceptiontable:
        return {}
    bytecode = dis.Bytecode(code)
    instructions = list(bytecode)
    offsets = [*(each.offset for each in instructions), len(code.co_code)]
    locations = list(_source_locations(instructions))
    # A `finally` block and an exit are compiled several times. Only the copy for an exception is a
    # handler by the table, and the others have the same location in the source.
    deepest: dict[object, int] = {}
    for location, depth in zip(locations, _table_depths(bytecode, instructions), strict=True):
        deepest[location] = max(depth, deepest.get(location, 0))
    return {
        offset: deepest[location]
        for location, (start, end) in zip(locations, pairwise(offsets), strict=True)
        if deepest[location]
        for offset in range(start, end, 2)  # a frame may point into the cache of an instruction
    }


def _source_locations(instructions: list[dis.Instruction]) -> Iterator[object]:
    """Yield a value for each instruction that its copies share."""
    awaits = None  # separates the entry of an `async with` from its exit, at the same location
    for each in instructions:
        if each.opname == "GET_AWAITABLE":
            awaits = each.arg
        is_wait = each.opname in ("SEND", "YIELD_VALUE", "RESUME")
        yield each.positions, each.opname, awaits if is_wait else None


def _table_depths(bytecode: Any, instructions: list[dis.Instruction]) -> Iterator[int]:
    """Yield the depth of each instruction, by where an exception goes from there: a handler that it
    leaves without having entered it is around the instruction.
    """
    names = [each.opname for each in instructions]
    index_at = {each.offset: index for index, each in enumerate(instructions)}
    targets = {
        offset: entry.target
        for entry in bytecode.exception_entries
        for offset in range(entry.start, entry.end, 2)
    }
    for each in instructions:
        depth = 0
        target = targets.get(each.offset)
        while target is not None:
            index = index_at[target]
            depth += names[index : index + 3] == _END_OF_HANDLER
            depth -= names[index] == "PUSH_EXC_INFO"
            target = targets.get(target)
        yield max(depth, 0)


@cache
def is_supported() -> bool:
    """Return whether the depths are right on this interpreter."""
    probe = _Probe()
    with suppress(Exception):
        probe.run().send(None)
    return probe.depths == [0, 0, 1, 2, 1, 0]


class _Probe:
    def __init__(self) -> None:
        self.depths: list[int] = []

    async def run(self) -> None:
        async with self:
            try:
                await self._note(1)
                raise KeyError
            except KeyError:
                try:
                    await self._note(1)
                finally:
                    await self._note(1)
        await self._note(1)

    async def __aenter__(self) -> None:
        await self._note(2)

    async def __aexit__(self, *error: object) -> None:
        await self._note(2)

    async def _note(self, frames_up: int) -> None:
        frame = _getframe(frames_up)
        self.depths.append(_depths_of(frame.f_code).get(frame.f_lasti, 0))
