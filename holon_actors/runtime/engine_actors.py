"""The top of an engine's actor tree: the supervisor and the engine actor.

    supervisor -+- engine       takes `Execute` and `GetStats` from other actors
                +- scheduler    decides which execution starts next
                +- executor-1, executor-2, ...   run the executions

The scheduler gives the grants that the planner issues to executors. It keeps no state that matters:
the queue, the grants and the executors are in `EngineState`, where a new scheduler finds them.

A child that fails is restarted; a child that was stopped or killed from outside is replaced. If
children fail faster than the restart limit allows, the supervisor stops, and all accepted
executions fail with the reason.

An *execution* is one submitted run of a flow. Each running flow occupies one of the engine's
*slots*, and a *grant* is the right to run one or more executions in a slot (see `planner.py`). A
grant with several short executions, which run one after another, is a *slice*.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import asdict, dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from holon_actors.actors import Actor, ActorRef, Request, Terminated, message
from holon_actors.actors.kernel.reply import DeferredReply
from holon_actors.errors import HolonError
from holon_actors.flows import Isolation
from holon_actors.flows.durations import Duration
from holon_actors.runtime.engine_state import EngineState
from holon_actors.runtime.errors import ExecutionCancelled
from holon_actors.runtime.executor import Executor
from holon_actors.runtime.messages import AddExecutors, RemoveExecutor, RunGrant, Wake
from holon_actors.runtime.monitoring.engine_monitor import monitor_of
from holon_actors.runtime.planner import SLICE_S
from holon_actors.runtime.stats import EngineStats
from holon_actors.util.wire_names import wire_named

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.timers import Timer
    from holon_actors.flows import Flow
    from holon_actors.runtime.engine import Engine


_log = logging.getLogger("holon_actors.runtime")

# The `Wake` that the scheduler sends to itself, to look for slices with a slow execution.
_CHECK_SLICES = Wake()


class Scheduler(Actor):
    """Starts executions as the planner decides, on executors that are idle."""

    def __init__(self, engine_state: EngineState) -> None:
        self._engine_state = engine_state
        self._timer: Timer | None = None
        self._checking = False  # a _CHECK_SLICES is scheduled

    def started(self) -> None:
        """Plan at once, as a previous scheduler may have left work."""
        self._engine_state.waking = False
        self._engine_state.wake()

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        """Plan after each `Wake`."""
        if type(message) is not Wake:
            self.unhandled(message)
            return
        if message is _CHECK_SLICES:
            self._checking = False
        self._engine_state.waking = False
        self._plan()
        self._assign()
        self._stop_surplus()

    def _plan(self) -> None:
        """Ask the planner for new grants, and set a timer if it has to be asked again later."""
        engine_state = self._engine_state
        workload = engine_state.workload
        planner = workload.planner
        now = workload.loop.time()
        planner.reclaim_overdue(now)
        over_limit = engine_state.admission.is_over(now) if len(planner.queue) else False
        plan = planner.plan(now, over_limit)
        for execution in plan.expired:
            workload.expired(execution)
        engine_state.unplaced.extend(plan.grants)
        if plan.held_by == "admission" or engine_state.held_by == "admission":
            warning = engine_state.admission.note_plan(now, holds_work=plan.held_by == "admission")
            if warning is not None:
                _log.warning(warning)
        engine_state.held_by = plan.held_by
        if plan.held_by is not None:
            delay_s = plan.wait_s
            if delay_s is None:
                delay_s = engine_state.admission.interval_s
            self._plan_again(delay_s)
        if planner.has_slices and not self._checking:
            # If one execution of a slice is slow, those behind it must return to the queue. A
            # thread does not report when it starts an execution, so the scheduler has to check.
            self._checking = True
            self.schedule(SLICE_S, _CHECK_SLICES)

    def _plan_again(self, delay_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self.schedule(delay_s, Wake())

    def _assign(self) -> None:
        """Give grants to idle executors, and ask for more executors if there are too few."""
        engine_state = self._engine_state
        unplaced = engine_state.unplaced
        executor_pool = engine_state.executor_pool
        while unplaced:
            grant = unplaced[0]
            executor = executor_pool.assign(grant.isolation, grant)
            if executor is None:
                self._request_executors(len(unplaced))
                return
            unplaced.popleft()
            grant.executor = executor
            executor.tell(RunGrant(grant))

    def _request_executors(self, needed: int) -> None:
        missing = needed - self._engine_state.spawning
        if missing > 0:
            self._engine_state.spawning += missing
            self.parent.tell(AddExecutors(missing))

    def _stop_surplus(self) -> None:
        """Stop executors beyond the number of slots. Nested executions may have needed them."""
        surplus = self._engine_state.executor_pool.surplus(self._engine_state.executors_max)
        if surplus is not None:
            self.parent.tell(RemoveExecutor(surplus))
            self._engine_state.wake()


@wire_named("holon_actors.runtime.front.Execute")
@dataclass(frozen=True, slots=True)
class Execute(Request[object]):
    """Ask an engine's actor to run a flow; the reply is its result. Only for actors in the same
    process.
    """

    flow: Flow[Any, Any]
    value: Any = None
    timeout: Duration | None = None
    isolation: Isolation | None = None


@message(name="holon_actors.runtime.front.GetStats")
class GetStats(Request[EngineStats]):
    """Ask an engine's actor for its `EngineStats`."""


@message(name="holon.engine.WatchFlows")
class WatchFlows(Request[dict[str, Any]]):
    """Ask an engine's actor for its name, its `EngineStats` and what is known of its flows.

    The flows are measured from the first request on, until the requests stop; see `FlowWatch`.
    """


@message(name="holon.engine.ReadCalls")
class ReadCalls(Request[dict[str, Any]]):
    """Ask an engine's actor for the counts of its calls, from the interval `since` on.

    An engine understands this request and the next two if its reply to `WatchFlows` has "calls",
    which is the ID of its `CallLog`.
    """

    since: int | None = None


@message(name="holon.engine.ListCalls")
class ListCalls(Request[dict[str, Any]]):
    """Ask an engine's actor for the failed and slow calls that it has kept of a flow."""

    flow: str


@message(name="holon.engine.GetCall")
class GetCall(Request[dict[str, Any]]):
    """Ask an engine's actor for the traceback and the trace of a call that it has kept."""

    flow: str
    number: int
    with_input: bool = False


class EngineActor(Actor):
    """Represents the engine for other actors. In another system than the engine's, it only
    reports.
    """

    _holon_name_prefix = "engine"

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._monitor = monitor_of(engine)

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> Any:
        """Run a flow, or return the statistics."""
        calls = self._monitor.calls
        match message:
            case Execute() if self.system is self._engine.system:
                self._execute(message)
                return None
            case GetStats():
                return self._engine.stats()
            case WatchFlows():
                return self._watch_flows()
            case ReadCalls(since=since):
                self._monitor.keep_watching(self.system.clock)
                return calls.read(since) | {"running": self._running()}
            case ListCalls(flow=flow):
                return calls.samples(flow)
            case GetCall(flow=flow, number=number, with_input=with_input):
                shows_input = with_input and self.system.attach is not False
                return calls.call(flow, number, with_input=shows_input)
            case _:
                return self.unhandled(message)

    def _running(self) -> dict[str, int]:
        return dict(Counter(execution.flow.meta.name for execution in self._engine._workload.live))

    def _watch_flows(self) -> dict[str, Any]:
        engine = self._engine
        flows = self._monitor.keep_watching(self.system.clock).describe(self._running())
        stats = engine.stats()
        counts = asdict(stats)
        for name, count in self._monitor.calls.batch_counts.items():
            counts[name] += count
        return {
            "name": engine.name,
            "stats": counts,
            "flows": flows,
            "calls": self._monitor.calls.id,
            "served": self._monitor.calls.is_served,
            "rejections": self._monitor.calls.rejections,
            "slots": self._describe_slots(stats),
        }

    def _describe_slots(self, stats: EngineStats) -> dict[str, Any]:
        """Return the longest wait for a first slot, and the three flows with the most slots."""
        now = self.system.loop.time()
        wait_s = 0.0
        holders = Counter(
            lease.flow for lease in stats.leases if lease.state == "abandoned" and lease.flow
        )
        for execution in self._engine._workload.live:
            if execution.status == "running":
                holders[execution.flow.meta.name] += 1
            elif execution.status == "queued" and not execution.attempts:
                wait_s = max(wait_s, now - execution.begun_at)
        return {"wait_s": wait_s, "holders": holders.most_common(3)}

    def _execute(self, request: Execute) -> None:
        # Deferred, so that this actor can take other requests while the flow runs.
        reply = self.defer_reply()
        try:
            execution = self._engine.submit(
                request.flow, request.value, timeout=request.timeout, isolation=request.isolation
            )
        except HolonError as error:  # the request is wrong; this actor need not restart
            reply.fail(error)
            return
        execution.add_done_callback(partial(_send_reply, reply))


def _send_reply(reply: DeferredReply, execution: asyncio.Future[Any]) -> None:
    if execution.cancelled():
        reply.fail(ExecutionCancelled(repr(execution)))
        return
    error = execution.exception()
    if error is not None:
        reply.fail(error)
    else:
        reply.send(execution.result())


class EngineSupervisor(Actor):
    """Keeps the engine actor, the scheduler and the executors alive."""

    def __init__(
        self,
        engine: Engine,
        engine_state: EngineState,
        on_stopped: Callable[[], Awaitable[Any] | None],
    ) -> None:
        self._on_stopped = on_stopped
        self._engine = engine
        self._engine_state = engine_state
        self._executors = 0  # how many were ever started, for their names
        # The executors that were stopped on purpose, and have not ended yet.
        self._leaving: dict[ActorRef[Any], None] = {}

    def started(self) -> None:
        """Start the engine actor and the scheduler. Executors are started when there is work."""
        self._engine_state.spawning = 0
        self._start_engine_actor()
        self._start_scheduler()
        self._engine_state.is_up.set()

    def restarting(self, error: BaseException, message: Any) -> None:
        """Do nothing: all children are started again, and the accepted work is kept."""

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        """Start and stop executors, and replace children that ended."""
        match message:
            case AddExecutors(count=count):
                for _ in range(count):
                    self._add_executor()
            case RemoveExecutor(executor=executor):
                self._leaving[executor] = None
                executor.stop()
            case Terminated(ref=ref):
                self._replace(ref)
            case _:
                self.unhandled(message)

    def stopped(self) -> Awaitable[Any] | None:
        """Fail all remaining executions, as none can run any more, and close the resources."""
        return self._on_stopped()

    def _start(self, cls: type[Actor], name: str, *args: Any) -> ActorRef[Any]:
        ref = self.spawn(cls, *args, name=name)
        self.watch(ref)
        return ref

    def _start_engine_actor(self) -> None:
        self._engine_state.engine_actor = self._start(EngineActor, "engine", self._engine)

    def _start_scheduler(self) -> None:
        self._engine_state.scheduler = self._start(Scheduler, "scheduler", self._engine_state)

    def _add_executor(self) -> None:
        self._executors += 1
        self._start(Executor, f"executor-{self._executors}", self._engine_state)

    def _replace(self, ref: ActorRef[Any]) -> None:
        """Handle the end of a child: start it again, unless it is an executor."""
        engine_state = self._engine_state
        if ref == engine_state.scheduler:
            self._start_scheduler()
        elif ref == engine_state.engine_actor:
            self._start_engine_actor()
        elif ref in self._leaving:
            del self._leaving[ref]
        else:
            # The executor is not replaced now. The scheduler asks for a new one when work waits.
            engine_state.executor_gone(ref)
