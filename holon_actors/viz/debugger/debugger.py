"""`Debugger`: runs a flow, stops it at breakpoints, and steps through it.

A *node* is one part of a flow: a function, or a composition of other nodes. This module has the
commands. `Control` decides where the flow pauses, `PausingRunner` runs the nodes and makes them
wait, and `Launched` is the task or thread in which the flow runs.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from itertools import chain
from typing import Any, Literal, Self

from holon_actors.errors import ConfigError
from holon_actors.flows import Flow, coerce_input
from holon_actors.flows.inputs import NO_INPUT, Args, CallArguments
from holon_actors.flows.requirements import stages_of
from holon_actors.flows.signatures.plain_input import plain_input
from holon_actors.flows.stages import is_durable
from holon_actors.util.wire_names import wire_named
from holon_actors.viz.debugger.control import Control
from holon_actors.viz.debugger.errors import DebuggerError, NoSuchNode, NotPaused, StillRunning
from holon_actors.viz.debugger.job import DebuggedJob
from holon_actors.viz.debugger.launching import Launched
from holon_actors.viz.debugger.node_run import NOT_STARTED, Breakpoint, NodeRun, as_one_input
from holon_actors.viz.debugger.pausing import PausingRunner, Release
from holon_actors.viz.debugger.recording import Recording


@wire_named("holon_actors.viz.debugger.state.DebugState")
@dataclass(frozen=True, kw_only=True)
class DebugState:
    """The state of a debugger. Fields other than `status` and `error` apply only to a paused
    flow.
    """

    status: Literal["new", "running", "paused", "done", "failed"]
    node: str | None = None  # the name of the node that the flow has stopped at
    path: str | None = None  # its id in `Flow.graph()`
    value: Any = None  # what is about to enter the node, or has entered it if it failed
    reason: str = ""  # why the flow has stopped: "breakpoint slug", "step", "start"
    error: BaseException | None = None  # of the node, or of the whole flow if it failed
    frames: tuple[NodeRun, ...] = ()  # the runs around the node and its own, outermost first

    @property
    def stack(self) -> tuple[str, ...]:
        """The names of the enclosing nodes and the current node, outermost first."""
        return tuple(run.node for run in self.frames)


class Debugger:
    """Runs a flow node by node.

    The flow runs where an engine would run it: on the event loop if it is async, else in a thread.
    While the flow is paused, its timeouts are suspended and everything else keeps running,
    including its other branches. Nodes are those of `flow.graph()`: flows that a function calls in
    its own code are part of that function.

    `step`, `step_into`, `step_out`, `resume` and `run_to` take effect immediately. They return an
    awaitable that resolves to the state when the flow next pauses or finishes.

    If several branches are paused, each command applies to the one in `state`, and `resume` also
    resumes those that a step has paused. `recording()` has each value as it was at its node. The
    runs in `history` hold the flow's own objects, so they show later changes to those.

    A durable flow runs as a job on a store in memory, and its nodes are its steps. Sleeps are
    skipped, and a wait with a timeout expires at once unless you have called `send_event`.

    Args:
        flow: The flow to debug.
        history_limit: The number of node runs that `history` keeps; older ones are dropped.

    A flow or stage with isolation "process" runs in a thread.
    """

    def __init__(self, flow: Flow[Any, Any], *, history_limit: int = 10_000) -> None:
        if not isinstance(flow, Flow):
            raise ConfigError(f"Debugger({flow!r}): expected a flow; create one with flow(...)")
        self.flow = flow
        self._history_limit = history_limit
        self._breakpoints: list[Breakpoint] = []
        self._launched: Launched | None = None
        self._job: DebuggedJob | None = None
        # Once the flow has finished, this is (True, result) or (False, error).
        self._outcome: tuple[bool, Any] | None = None
        # The futures of the callers that wait for the next pause, or for the end.
        self._waiting: list[asyncio.Future[DebugState]] = []
        self._begin(stop_first=False)

    def _begin(self, *, stop_first: bool) -> None:
        """Reset the state for a new run."""
        self._outcome = None
        # A recording must report an edit even if the history has dropped that run.
        self._first_edited: NodeRun | None = None
        self._control: Control[Release] = Control(self._history_limit, stop_first=stop_first)
        self._runner = PausingRunner(self._control, self._breakpoints, self._changed_anywhere)

    # --- breakpoints ---

    def set_breakpoint(
        self,
        node: str | Flow[Any, Any] | None = None,
        *,
        when: Callable[[Any], object] | None = None,
        tag: str | None = None,
        on_error: bool = False,
    ) -> Breakpoint:
        """Pause the flow before a node, or after an error. Works at any time, even while the flow
        is running.

        Args:
            node: The node's name, or its id in `flow.graph()`. The breakpoint applies to all nodes
                with this name. A flow stands for its name.
            when: Pause only if this is true for the value that is about to enter the node; with
                `on_error`, for the error. If it raises, the flow pauses too.
            tag: Pause at the nodes with this tag.
            on_error: Pause where an error is raised, before `retry` and the like see it.

        Raises `NoSuchNode` for a node or tag that the flow does not have, and `ConfigError` if none
        of `node`, `tag` and `on_error` is given. With a durable function, any name and tag is
        accepted, because its steps are known only when it calls them.
        """
        if node is None and tag is None and not on_error:
            raise ConfigError("set_breakpoint(): pass a node, tag=... or on_error=True")
        if isinstance(node, Flow):
            node = node.meta.name
        return self._add(Breakpoint(node=node, tag=tag, on_error=on_error, when=when))

    def _add(self, added: Breakpoint) -> Breakpoint:
        if not any(stage.meta.durable and not stage.body.parts for stage in stages_of(self.flow)):
            self._check_in_graph(added)
        self._breakpoints.append(added)
        return added

    def _check_in_graph(self, added: Breakpoint) -> None:
        nodes = self.flow.graph().nodes
        names = [node.name for node in nodes]
        ids = [node.id for node in nodes]
        tags = list(chain.from_iterable(node.tags for node in nodes))
        if added.node is not None and added.node not in names + ids:
            raise NoSuchNode("node", added.node, names)
        if added.tag is not None and added.tag not in tags:
            raise NoSuchNode("tag", added.tag, tags)

    def remove_breakpoint(self, removed: Breakpoint) -> None:
        """Remove a breakpoint. Does nothing if it is not set."""
        if removed in self._breakpoints:
            self._breakpoints.remove(removed)

    @property
    def breakpoints(self) -> tuple[Breakpoint, ...]:
        """All breakpoints, in the order in which they were set."""
        return tuple(self._breakpoints)

    # --- running ---

    async def run(self, value: Any = NO_INPUT, *, stop_first: bool = False) -> DebugState:
        """Run the flow on `value`, until it first pauses or finishes, and return the state.

        An error of the flow is not raised: the status is then "failed", and `result` raises it. The
        flow may be run again once it has finished. With `stop_first` it pauses before anything
        runs.

        Raises `FlowInputError`, and `StillRunning` if a run has not finished.
        """
        if self._launched is not None and self._outcome is None:
            raise StillRunning("run()", self.state.status)
        coerced = coerce_input(self.flow, value)
        recorded_input = coerced
        if type(value) is Args and type(plain_input(self.flow, value)) is CallArguments:
            recorded_input = value  # no plain value stands for these arguments
        # The input is recorded before the run, because a node may modify it.
        self._started = Recording.of("", recorded_input, (True, None), ())
        self._begin(stop_first=stop_first)
        self._loop = asyncio.get_running_loop()
        self._job = DebuggedJob(self.flow, value, self._runner) if is_durable(self.flow) else None
        self._launched = Launched(
            self.flow, coerced, self._runner, self._job, succeed=self._succeed, fail=self._fail
        )
        return await self._stopped()

    def step(self) -> Awaitable[DebugState]:
        """Run the current node, including its nested nodes, and pause at the next one. At the
        outermost node it is the same as `step_into`.

        Raises `NotPaused`.
        """
        return self._go_on("step()", step=True)

    def step_over(self) -> Awaitable[DebugState]:
        """The same as `step`."""
        return self.step()

    def step_into(self) -> Awaitable[DebugState]:
        """Pause at the first node inside the current one. For a function, this is the same as
        `step`.

        Raises `NotPaused`.
        """
        return self._go_on("step_into()", step=True, into=True)

    def step_out(self) -> Awaitable[DebugState]:
        """Run to the end of the enclosing composition, and pause at the next node.

        Raises `NotPaused`.
        """
        return self._go_on("step_out()", step=True, out=True)

    def resume(self) -> Awaitable[DebugState]:
        """Run to the next breakpoint, or to the end. Raises `NotPaused`."""
        return self._go_on("resume()")

    def run_to(self, node: str) -> Awaitable[DebugState]:
        """Run to a node, or to a breakpoint before it. Raises `NotPaused` and `NoSuchNode`."""
        self._check_paused("run_to()")
        self._add(Breakpoint(node=node, once=True))
        return self.resume()

    def pause(self) -> Awaitable[DebugState]:
        """Pause a running flow at the next node that it enters, in any branch."""
        with self._runner.lock:
            if self.state.status == "running":
                self._control.pause_next()
        return self._stopped()

    def edit(self, value: Any) -> None:
        """Replace the value that is about to enter the node. A node that has failed runs again, on
        the new value.

        Raises `NotPaused`.
        """
        self._check_paused("edit()")
        with self._runner.lock:
            pause = self._control.pauses[0]
            pause.run.value = as_one_input(value)
            pause.run.edited = True
            pause.run._recorded_value = NOT_STARTED
            pause.again = pause.error is not None
            self._first_edited = self._first_edited or pause.run

    async def send_event(self, name: str, value: Any = None) -> None:
        """Send an event to a paused durable flow. It is kept until the flow waits for it.

        Raises `NotPaused`, and `DebuggerError` if the flow is not durable.
        """
        self._check_paused("send_event()")
        if self._job is None:
            raise DebuggerError(f"flow {self.flow.meta.name!r} is not durable, so it has no events")
        await self._job.send_event(name, value)

    async def wait(self) -> DebugState:
        """If the flow is running, wait until it pauses or finishes, and return the state."""
        return await self._stopped()

    async def stop(self) -> None:
        """Cancel the flow and wait until it has stopped. A function that is running in a thread
        finishes first.
        """
        if self._launched is None or self._outcome is not None:
            return
        self._launched.abandon()
        while self._outcome is None:
            await self._next_change()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.stop()

    # --- inspection ---

    @property
    def state(self) -> DebugState:
        """The flow's current status and position."""
        if self._outcome is not None:
            succeeded, result = self._outcome
            if succeeded:
                return DebugState(status="done")
            return DebugState(status="failed", error=result)
        with self._runner.lock:
            if not self._control.pauses:
                return DebugState(status="new" if self._launched is None else "running")
            pause = self._control.pauses[0]
            return DebugState(
                status="paused",
                node=pause.run.node,
                path=pause.run.path,
                value=pause.run.value,
                reason=pause.reason,
                error=pause.error,
                frames=tuple(reversed(tuple(pause.run.line()))),
            )

    @property
    def result(self) -> Any:
        """The result of the flow. Raises the flow's error if it failed, and `StillRunning` if the
        flow has not finished.
        """
        if self._outcome is None:
            raise StillRunning("there is no result yet", self.state.status)
        succeeded, result = self._outcome
        if succeeded:
            return result
        raise result

    @property
    def history(self) -> tuple[NodeRun, ...]:
        """The runs of nodes so far, in the order in which they were entered."""
        with self._runner.lock:
            return tuple(self._control.history.copy())

    def recording(self) -> Recording:
        """Return the run as data, for later inspection. Raises `StillRunning` if the flow has not
        finished.
        """
        if self._outcome is None:
            raise StillRunning("there is no recording yet", self.state.status)
        started = self._started
        name = self.flow.meta.name
        ended = Recording.of(name, None, self._outcome, self.history, edited=self._first_edited)
        no_case = ended.no_case or started.no_case
        return replace(ended, input=started.input, has_input=started.has_input, no_case=no_case)

    # --- waiting ---

    def _check_paused(self, command: str) -> None:
        status = self.state.status
        if status != "paused":
            raise NotPaused(command, status)

    def _check_loop(self) -> None:
        if self._launched is not None and asyncio.get_running_loop() is not self._loop:
            text = "the flow was run on another event loop; see holon_actors.blocking.Debugger"
            raise DebuggerError(text)

    def _go_on(
        self, command: str, *, step: bool = False, into: bool = False, out: bool = False
    ) -> Awaitable[DebugState]:
        """End the current pause, and return an awaitable for the next. `command` is for errors."""
        self._check_paused(command)
        self._check_loop()
        with self._runner.lock:
            ended = self._control.go_on(step=step, into=into, out=out)
        for pause in ended:
            if not pause.waits_for.done():  # its branch may just have been cancelled
                pause.waits_for.set_result(None)
        return self._stopped()

    def _stopped(self) -> asyncio.Future[DebugState]:
        """Return a future of the state at the next pause, or at the end."""
        self._check_loop()
        waiting: asyncio.Future[DebugState] = asyncio.get_running_loop().create_future()
        state = self.state
        if state.status == "running":
            self._waiting.append(waiting)
        else:
            waiting.set_result(state)
        return waiting

    async def _next_change(self) -> None:
        change: asyncio.Future[DebugState] = self._loop.create_future()
        self._waiting.append(change)
        await change

    def _succeed(self, result: Any) -> None:
        self._runner.end_run_to()
        self._outcome = True, result
        self._changed()

    def _fail(self, error: BaseException) -> None:
        self._runner.end_run_to()
        self._outcome = False, error
        self._changed()

    def _changed_anywhere(self) -> None:
        """Report a change of state from any thread, such as that of a node."""
        try:
            self._loop.call_soon_threadsafe(self._changed)
        except RuntimeError:  # the loop has closed, and no caller is left
            pass

    def _changed(self) -> None:
        """Give the state to the callers that wait, if the flow has paused or finished."""
        state = self.state
        if state.status == "running":
            return
        waiting, self._waiting = self._waiting, []
        for future in waiting:
            if not future.done():
                future.set_result(state)
