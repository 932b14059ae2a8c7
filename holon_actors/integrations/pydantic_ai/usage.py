"""Stores what a tool adds to `ctx.usage`, so that a replay adds it too.

In a durable *job*, each tool call is a *step*, whose result is stored. A *replay* runs the job's
code again after a restart, with the stored results in place of the calls.

A tool may run another agent with `usage=ctx.usage`. A replay skips the tool, so the run's usage
and its limits would differ. The tool therefore gets a copy of the usage, and the increase is stored
with its result or error. The job's code then adds that to the run, in the first run and in replays.
"""

from collections.abc import Awaitable, Callable
from copy import deepcopy
from typing import Any

from pydantic import TypeAdapter
from pydantic_ai import RunContext, RunUsage

# The name under which the added usage is stored: as a key beside the result, or as an attribute of
# the error. A change of that format needs a new name.
_STORED_USAGE = "holon_usage_1"
_ADAPTER = TypeAdapter(RunUsage)


class ToolUsage:
    """The usage that one tool call adds to its run, through all its attempts."""

    def __init__(self, tool_context: RunContext[Any]) -> None:
        self._tool_context = tool_context
        self._of_run = tool_context.usage
        self._added = RunUsage()

    async def measure(self, call_tool: Callable[[], Awaitable[object]]) -> object:
        """In the step: call the tool, and put the added usage into its result or error."""
        try:
            result = await self._call_with_copy(call_tool)
        except Exception as error:
            if self._added != RunUsage():
                vars(error)[_STORED_USAGE] = _ADAPTER.dump_python(self._added, mode="json")
            raise
        if self._added == RunUsage():
            return result
        return {"result": result, _STORED_USAGE: _ADAPTER.dump_python(self._added, mode="json")}

    async def add_to_run(self, step: Awaitable[object]) -> object:
        """In the job's code: await the step, add its usage, and return the tool's own result."""
        try:
            stored = await step
        except Exception as error:
            self._of_run.incr(_ADAPTER.validate_python(vars(error).pop(_STORED_USAGE, {})))
            raise
        if isinstance(stored, dict) and _STORED_USAGE in stored:
            self._of_run.incr(_ADAPTER.validate_python(stored[_STORED_USAGE]))
            return stored["result"]
        return stored

    async def _call_with_copy(self, call_tool: Callable[[], Awaitable[object]]) -> object:
        """Call the tool with a copy of the run's usage, and note in `_added` what it adds."""
        before = deepcopy(self._of_run) + self._added
        after = deepcopy(before)
        self._tool_context.usage = after
        try:
            return await call_tool()
        finally:
            self._tool_context.usage = self._of_run
            if after != before:
                self._added.incr(after - before)
