"""Runs a flow node by node, for a debugger.

A probe (see `probe.py`) only sees a node enter and leave. A `NodeRunner` runs the node itself, so
it can wait before a node, without blocking an event loop, and run a node again after an error. The
ids of the nodes are those of `flow.graph()`, and flows that a function calls in its own code are
not reported, as with probes.

A *node* is the flow itself, or any flow within it. Its id is a path such as `pipe[1]/parse`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from holon_actors.flows.calling.body import AsyncCall, Part, SyncCall, Wiring
from holon_actors.flows.calling.wiring import child_path, lifted, located, rooted
from holon_actors.flows.stages import summary_of

if TYPE_CHECKING:
    from holon_actors.flows.flow import Flow


class NodeRunner(Protocol):
    """Runs the nodes of a flow.

    The `call` that a method gets runs the node itself. The parts of that node come back to the
    runner.
    """

    def run(self, path: str, flow: Flow[Any, Any], call: SyncCall, value: Any) -> Any:
        """Run a synchronous node."""
        ...

    async def run_async(self, path: str, flow: Flow[Any, Any], call: AsyncCall, value: Any) -> Any:
        """Run an async node, or a synchronous function that is a part of one."""
        ...

    async def run_beside(self, call: SyncCall, value: Any) -> Any:
        """Run a synchronous composition within an async flow. `run` is called for each node of the
        composition, and may block only if this method leaves the event loop free.
        """
        ...

    async def run_apart(self, call: Callable[[Any], Any], value: Any, *, is_async: bool) -> Any:
        """Run a stage of an async flow that has thread or process isolation, in a thread."""
        ...


def stepped(flow: Flow[Any, Any], runner: NodeRunner) -> Callable[[Any], Any]:
    """Return a callable like `flow.apply` whose nodes are run by `runner`."""
    call: Callable[[Any], Any] = rooted(_compile(flow, flow.label, runner), flow)
    return call


def _compile(flow: Flow[Any, Any], path: str, runner: NodeRunner) -> Any:
    """Return the callable of the node at `path`. It hands the node to `runner`."""
    body = flow.body
    wiring: Wiring[Any] = Wiring(
        flow.label, [_part(flow, part, path, runner) for part in body.parts], meta=flow.given_meta
    )
    if body.is_async:
        return partial(runner.run_async, path, flow, body.asynchronous(wiring))
    return partial(runner.run, path, flow, body.sync(wiring))


def _part(parent: Flow[Any, Any], part: Part, parent_path: str, runner: NodeRunner) -> Any:
    """Return the callable of one part of `parent`, which uses the fitting method of `runner`."""
    child = part.flow
    path = child_path(parent_path, part)
    is_sync_in_async = parent.is_async and not child.is_async
    call: Any
    if parent.is_async and _is_apart(child):
        call = partial(runner.run_apart, _compile(child, path, runner), is_async=child.is_async)
    elif is_sync_in_async and not child.body.parts:
        function = lifted(child.compiled, child)
        call = partial(runner.run_async, path, child, function)
    elif is_sync_in_async:
        call = partial(_run_beside, runner, child, _compile(child, path, runner))
    else:
        call = _compile(child, path, runner)
    return located(call, parent, part, is_async=parent.is_async)


def _is_apart(flow: Flow[Any, Any]) -> bool:
    """Return whether an engine would run a stage, or a part of a sync one, off the event loop."""
    summary = summary_of(flow)
    return summary.place in ("thread", "process") if flow.is_async else summary.leaves_the_loop


async def _run_beside(runner: NodeRunner, flow: Flow[Any, Any], call: SyncCall, value: Any) -> Any:
    # This call does nothing but open the flow's resources. The sync call below could not wait for
    # them without blocking the event loop.
    await lifted(lambda _: None, flow)(None)
    return await runner.run_beside(call, value)
