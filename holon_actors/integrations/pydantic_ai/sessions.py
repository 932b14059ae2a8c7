"""Keeps one session with an MCP server for a whole run, as without a job.

A *job* is one run of a durable function, and a *run* here is one run of an agent within it. The
job's own code is replayed after a restart. Its I/O happens in *steps*, whose results are stored,
and which run on the event loop of the *engine* that executes the job.

A server may keep state for each session, such as the page of a browser. pydantic-ai can open a
session in the first step that needs it, and close it at the end of the run. Two parts of that would
run in the job's own code, which must do no I/O, so this module moves them to the engine's loop:

- closing the session, which also happens when the job leaves memory;
- calling the `auth` and `headers` functions of an `MCPToolset`, which may fetch a token.

After a crash, a long wait or a restart of the server, the next step opens a new session.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from contextvars import ContextVar
from copy import copy
from dataclasses import dataclass, field
from typing import Any, Self

from pydantic_ai import RunContext
from pydantic_ai.toolsets import AbstractToolset, DynamicToolset, FunctionToolset, WrapperToolset

_log = logging.getLogger("holon_actors.durable")

# The tasks that close sessions. An event loop holds its tasks only weakly, and the objects of a run
# may be gone before its task ends, so this set keeps the tasks alive.
_closing_tasks: set[asyncio.Task[None]] = set()


@dataclass
class _StepLoop:
    """The event loop on which the steps of a run have opened their sessions."""

    loop: asyncio.AbstractEventLoop | None = None  # None while all steps were only replayed


_step_loop: ContextVar[_StepLoop] = ContextVar("holon_step_loop")


@contextmanager
def tracking_step_loop() -> Iterator[None]:
    """Enter it around a run, so that the run's steps have a place to note their loop."""
    with _step_loop.set(_StepLoop()):
        yield


def note_step_loop() -> None:
    """Note the loop of the running step, so that the run can close its sessions there."""
    _step_loop.get(_StepLoop()).loop = asyncio.get_running_loop()


def with_session(leaf: AbstractToolset[Any], durable: AbstractToolset[Any]) -> AbstractToolset[Any]:
    """Return the toolset for a run in a job. `durable` is pydantic-ai's wrapper around `leaf`."""
    if durable is leaf or isinstance(leaf, FunctionToolset):
        return durable
    if not isinstance(leaf, DynamicToolset):
        assert isinstance(durable, WrapperToolset)
        durable = copy(durable)
        durable.wrapped = _ServerOfAgent(leaf)
    return _ClosedOnStepLoop(durable)


@dataclass
class _ServerOfAgent(WrapperToolset[Any]):
    """Stands for an `MCPToolset`, but leaves its `for_run` to the step that opens the session."""

    @property
    def id(self) -> str | None:
        return self.wrapped.id

    def __getattr__(self, name: str) -> Any:
        # pydantic-ai also reads the settings of the `MCPToolset`, such as `cache_tools`.
        return getattr(object.__getattribute__(self, "wrapped"), name)

    async def for_run(self, ctx: RunContext[Any]) -> AbstractToolset[Any]:
        return _ServerOfRun(self.wrapped, ctx)

    async def for_run_step(self, ctx: RunContext[Any]) -> AbstractToolset[Any]:
        return self


@dataclass
class _ServerOfRun(WrapperToolset[Any]):
    """The `MCPToolset` of one run. Its methods run on the engine's loop."""

    run_context: RunContext[Any] = field(repr=False)

    def __post_init__(self) -> None:
        self._of_agent = self.wrapped
        self._is_open = False
        self._lock = asyncio.Lock()  # Tool calls run in parallel, but share one session.

    async def __aenter__(self) -> Self:
        async with self._lock:
            if not self._is_open:
                self.wrapped = await self._of_agent.for_run(self.run_context)
                await self.wrapped.__aenter__()
                self._is_open = True
        return self

    async def __aexit__(self, *args: object) -> None:
        async with self._lock:
            if self._is_open:
                self._is_open = False
                await self.wrapped.__aexit__(*args)

    async def get_tools(self, ctx: RunContext[Any]) -> Any:
        async with self._in_session():
            return await super().get_tools(ctx)

    async def call_tool(self, *args: Any, **kwargs: Any) -> Any:
        async with self._in_session():
            return await super().call_tool(*args, **kwargs)

    @asynccontextmanager
    async def _in_session(self) -> AsyncIterator[None]:
        """Give up a session that the server has lost, so that a retry can open a new one."""
        await self.__aenter__()
        try:
            yield
        except Exception:
            if not await self._is_session_alive():
                # The caller needs the error of its call, and not that of the broken connection.
                with suppress(Exception):
                    await self.__aexit__(None, None, None)
            raise

    async def _is_session_alive(self) -> bool:
        """Ask the server, because pydantic-ai reports a lost session like the error of a tool."""
        server: Any = self.wrapped
        try:
            await server.client.list_tools()
        except Exception:  # noqa: BLE001  # Each transport has its own errors.
            return False
        return True


@dataclass
class _ClosedOnStepLoop(WrapperToolset[Any]):
    """Exits a toolset in a task of the engine's loop. The job does not wait for that task."""

    async def __aexit__(self, *args: object) -> None:
        loop = _step_loop.get(_StepLoop()).loop
        if loop is None or loop.is_closed():
            return
        # The task inherits the context of the job, by which pydantic-ai knows what it has entered.
        task = loop.create_task(self._close(args))
        _closing_tasks.add(task)
        task.add_done_callback(_closing_tasks.discard)

    async def _close(self, exit_arguments: tuple[Any, ...]) -> None:
        try:
            await self.wrapped.__aexit__(*exit_arguments)
        except Exception:  # noqa: BLE001  # The run has finished, so no caller can handle it.
            _log.exception("closing %s has failed", self.wrapped.label)
