"""A debugger for code without `await`.

The flow runs on an event loop in a background thread. Methods that move it, such as `step`, block
until it pauses again.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from holon_actors import viz
from holon_actors.blocking._loop import EndedByBlock, Loop
from holon_actors.flows import Flow
from holon_actors.flows.durations import Duration
from holon_actors.flows.inputs import NO_INPUT
from holon_actors.typed_values.units import to_seconds

T = TypeVar("T")


class Debugger(EndedByBlock):
    """A debugger in its own thread, for a prompt or a notebook. Takes the arguments of
    `holon_actors.viz.Debugger`, whose methods are described there.

    `timeout` limits how long `run`, a step and the like wait for the next pause, in seconds. They
    raise `TimeoutError` after that, and the flow keeps running.
    """

    def __init__(
        self, flow: Flow[Any, Any], *, timeout: Duration | None = None, **options: Any
    ) -> None:
        self._debugger = viz.Debugger(flow, **options)
        self._timeout_s = None if timeout is None else to_seconds("Debugger(timeout)", timeout)
        self._loop = Loop("debugger")

    @property
    def flow(self) -> Flow[Any, Any]:
        """The flow that is debugged."""
        return self._debugger.flow

    # --- breakpoints ---

    def set_breakpoint(
        self,
        node: str | Flow[Any, Any] | None = None,
        *,
        when: Callable[[Any], object] | None = None,
        tag: str | None = None,
        on_error: bool = False,
    ) -> viz.Breakpoint:
        """Stop the flow before a node, or after an error."""
        return self._debugger.set_breakpoint(node, when=when, tag=tag, on_error=on_error)

    def remove_breakpoint(self, removed: viz.Breakpoint) -> None:
        """Remove a breakpoint."""
        self._debugger.remove_breakpoint(removed)

    @property
    def breakpoints(self) -> tuple[viz.Breakpoint, ...]:
        """All breakpoints."""
        return self._debugger.breakpoints

    # --- running ---

    def run(self, value: Any = NO_INPUT, *, stop_first: bool = False) -> viz.DebugState:
        """Run the flow until it pauses or finishes, and return the state."""
        return self._wait_for(lambda: self._debugger.run(value, stop_first=stop_first))

    def step(self) -> viz.DebugState:
        """Run the current node, and stop at the next one."""
        return self._wait_for(self._debugger.step)

    def step_over(self) -> viz.DebugState:
        """The same as `step`."""
        return self.step()

    def step_into(self) -> viz.DebugState:
        """Stop at the first node within the current one."""
        return self._wait_for(self._debugger.step_into)

    def step_out(self) -> viz.DebugState:
        """Run to the end of the composition around the current node."""
        return self._wait_for(self._debugger.step_out)

    def resume(self) -> viz.DebugState:
        """Run to the next breakpoint, or to the end."""
        return self._wait_for(self._debugger.resume)

    def run_to(self, node: str) -> viz.DebugState:
        """Run to a node, or to a breakpoint before it."""
        return self._wait_for(lambda: self._debugger.run_to(node))

    def pause(self) -> viz.DebugState:
        """Stop a running flow at the next node that it enters."""
        return self._wait_for(self._debugger.pause)

    def wait(self) -> viz.DebugState:
        """If the flow is running, wait until it pauses or finishes."""
        return self._wait_for(self._debugger.wait)

    def edit(self, value: Any) -> None:
        """Replace the value that is about to enter the node."""
        self._debugger.edit(value)

    def send_event(self, name: str, value: Any = None) -> None:
        """Send an event to a paused durable flow."""
        self._wait_for(lambda: self._debugger.send_event(name, value))

    # --- inspection ---

    @property
    def state(self) -> viz.DebugState:
        """The current state of the flow."""
        return self._debugger.state

    @property
    def result(self) -> Any:
        """The result of the flow, or its error."""
        return self._debugger.result

    @property
    def history(self) -> tuple[viz.NodeRun, ...]:
        """The runs of nodes so far."""
        return self._debugger.history

    def recording(self) -> viz.Recording:
        """Return the run as data."""
        return self._debugger.recording()

    def _wait_for(self, command: Callable[[], Awaitable[T]]) -> T:
        async def within_limit() -> T:
            async with asyncio.timeout(self._timeout_s):
                return await command()

        return self._loop.run(within_limit())

    # --- stopping ---

    def cancel(self) -> None:
        """Cancel the flow. It can be run again. Raises `TimeoutError` like a step, as a function
        that runs in a thread has to return first.
        """
        self._wait_for(self._debugger.stop)

    def stop(self) -> None:
        """Cancel the flow, and stop the thread. Does nothing if it is called again."""
        self._loop.run_unless_closed(self._debugger.stop())
        self._loop.close()

    def _end(self, *, failed: bool) -> None:
        self.stop()
