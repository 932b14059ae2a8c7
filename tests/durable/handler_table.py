"""Shapes of code, each with the number of handlers that its calls are in.

`at(n)` stands for a call in n handlers. This module runs on each supported Python, without pytest.
"""

# ruff: noqa: E722, PT017  # users write such code

import sys
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext, suppress

from holon_actors.durable.replay.handler_depths import (
    handler_depth,
    is_supported,
    running_depth,
)
from holon_actors.util.loops.asyncio_private import suspended_frames

SHAPES = []
_REPEATS = 50  # so that the interpreter specializes the code


class _Call:
    def __init__(self, expected):
        self.expected, self.line = expected, sys._getframe(2).f_lineno
        self.running = running_depth(sys._getframe(), wrong_depths.__code__)

    def __await__(self):
        yield self


async def at(depth):
    await _Call(depth)


class Manager:
    def __init__(self, depth):
        self.depth = depth

    async def __aenter__(self):
        await at(self.depth)

    async def __aexit__(self, *error):
        await at(self.depth + 1)
        return True


def shape(function):
    SHAPES.append(function)
    return function


def fail_if(fails):
    if fails:
        raise KeyError


@shape
async def each_clause_of_a_try(fails):
    await at(0)
    try:
        await at(0)
        fail_if(fails)
    except ValueError:
        pass
    except KeyError as error:
        await at(1)
        assert error
    else:
        await at(0)
    finally:
        await at(1)
    await at(0)


@shape
async def a_bare_except(fails):
    try:
        fail_if(fails)
    except:
        await at(1)


@shape
async def exception_groups(fails):
    try:
        fail_if(fails)
    except* ValueError:
        pass
    except* KeyError as errors:
        await at(1)
        assert errors
    await at(0)


@shape
async def jumps_through_a_finally(fails):
    for turn in range(3):
        try:
            if turn == 0:
                continue
            if fails:
                break
            return await at(0)
        finally:
            await at(1)
    return await at(0)


@shape
async def nested_handlers(fails):
    with suppress(KeyError):
        try:
            fail_if(fails)
        finally:
            try:
                await at(1)
                fail_if(fails)
            except KeyError:
                await at(2)
            finally:
                await at(2)
            await at(1)
    await at(0)


@shape
async def a_helper_that_has_caught_an_error(fails):
    async def helper():
        try:
            fail_if(fails)
        except KeyError:
            pass
        await at(1)

    try:
        await at(0)
    finally:
        await helper()


@shape
async def loops_and_blocks_in_a_handler(fails):
    async def items():
        await at(1)
        yield 1

    try:
        await at(0)
    finally:
        with nullcontext():
            _ = [await at(1) for _ in range(2)]
        async for _ in items():
            await at(1)
        async with Manager(1):
            await at(1)
            fail_if(fails)


@shape
async def async_with(fails):
    async with Manager(0), Manager(0):
        await at(0)
        fail_if(fails)
    async with Manager(0):
        return await at(0)


@shape
async def context_managers_of_contextlib(fails):
    @asynccontextmanager
    async def managed():
        await at(0)
        yield
        await at(1)

    async with managed(), AsyncExitStack() as stack:
        stack.push_async_callback(at, 1)
        await at(0)


def wrong_depths():
    """Return what differs from the table, for a task that is running and for one that waits."""
    wrong = set() if is_supported() else {"the probe"}
    for function in SHAPES:
        for fails in (False, True) * _REPEATS:
            work = function(fails)
            with suppress(StopIteration):
                while call := work.send(None):
                    found = call.running, handler_depth(suspended_frames(work))
                    if found != (call.expected, call.expected):
                        wrong.add(f"{function.__name__}, line {call.line}: {found}")
    return sorted(wrong)
