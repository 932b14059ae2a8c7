"""A debugger changes nothing: any flow has the same outcome under it, however it is stepped."""

from __future__ import annotations

import asyncio
from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st

from holon_actors import failure_path
from holon_actors.viz import Debugger
from tests.support.soak import runs
from tests.viz.made_flows import Made, made_flows

COMMANDS = ("step", "step_into", "step_out", "resume")


def error_of(made: Made, error: ValueError) -> Any:
    """Return what can be compared: of concurrent branches, any may fail first."""
    return "failed" if made.is_async else (str(error), failure_path(error))


async def plain_outcome(made: Made, value: int) -> Any:
    try:
        result = made.apply(value)
        return await result if made.is_async else result
    except ValueError as error:
        return error_of(made, error)


async def debugged_outcome(made: Made, value: int, commands: list[str]) -> Any:
    debugger = Debugger(made)
    state = await debugger.run(value, stop_first=True)
    while state.status == "paused":
        command = commands.pop() if commands else "resume"
        state = await getattr(debugger, command)()
    if isinstance(state.error, ValueError):
        return error_of(made, state.error)
    return debugger.result


@settings(max_examples=runs(60, quick=20), deadline=None)
@given(made_flows(), st.integers(0, 9), st.lists(st.sampled_from(COMMANDS), max_size=20))
def test_any_flow_has_the_same_outcome(made: Made, value: int, commands: list[str]) -> None:
    async def both() -> tuple[Any, Any]:
        return await plain_outcome(made, value), await debugged_outcome(made, value, commands)

    plain, debugged = asyncio.run(both())
    assert plain == debugged
