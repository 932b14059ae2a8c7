"""Runs the calls of a server's durable flows as jobs. Implements `serving.jobs.Jobs`."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Awaitable, Callable, Collection, Iterable
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

from holon_transports.errors import CodecError

from holon_actors.durable.client import (
    NewJob,
    StreamPosition,
    StreamUpdate,
    check_id,
    new_job,
    progress_of,
    with_paused_children,
)
from holon_actors.durable.codec import load_error, values
from holon_actors.durable.connection import POLL_S, UNAVAILABLE_S, current_engine
from holon_actors.durable.engine import DurableEngine
from holon_actors.durable.errors import JobPaused
from holon_actors.durable.host import prepare_steps
from holon_actors.durable.replay import compiled
from holon_actors.durable.rows import Head, Outcome, keys, output_rows
from holon_actors.errors import ConfigError, OutcomeUnknown
from holon_actors.flows import Flow, FlowInputError
from holon_actors.flows.flow import goes_by_kind
from holon_actors.flows.stages import is_durable
from holon_actors.jobs import FINISHED, JobNotFound, JobTimeout
from holon_actors.runtime import Engine, EngineClosed
from holon_actors.runtime.flow_spans import tracer_of
from holon_actors.runtime.options import level_of
from holon_actors.runtime.outcomes import error_of_run, is_in_flow
from holon_actors.serving import errors
from holon_actors.serving.answers import answer_to_error
from holon_actors.serving.call import Answer, Call, Code
from holon_actors.serving.catalog import ServedFlow
from holon_actors.serving.jobs import JobState, job_id_of
from holon_actors.storage.store import Row
from holon_actors.telemetry.tracer import Tracer
from holon_actors.trace_context import current_trace
from holon_actors.typed_values.results import ResultEncoder
from holon_actors.util.tracebacks import exc_info_of

if TYPE_CHECKING:
    from holon_actors.actors import ActorSystem
    from holon_actors.serving.jobs import StoreSetting

__all__ = ["ServedJobs"]

AnyFlow = Flow[Any, Any]

_RETRY_S = 1.0
_STORING_MIN_S = 2.0  # that a call with a shorter timeout gets to store its job
_DEFAULT_STEPS = 200  # `DurableEngine(max_concurrency)`
_SCHEDULED = re.compile(r"@\d{4}-\d\d-\d\dT[\d:.]+Z")  # follows the name of a schedule
_UNTYPED = ResultEncoder(Any)

_log = logging.getLogger("holon_actors.durable")


@dataclass(eq=False)
class _Users:
    """The servers of a `DurableEngine` that one of them has started."""

    serving: set[ServedJobs] = field(default_factory=set)  # those that do not drain
    running: set[ServedJobs] = field(default_factory=set)  # those that have not stopped
    starting: asyncio.Lock = field(default_factory=asyncio.Lock)
    shared_engine: Engine | None = None  # runs the steps, and its server has stopped


_users: WeakKeyDictionary[DurableEngine, _Users] = WeakKeyDictionary()


class ServedJobs:
    """One server's use of a `DurableEngine`. Raises `ConfigError` for an invalid address."""

    current: ContextVar[Any] = current_engine

    def __init__(self, store: StoreSetting) -> None:
        self._store = store
        self.durable = store if isinstance(store, DurableEngine) else DurableEngine(store)
        self._users: _Users | None = None  # None if its life cycle is not the servers'
        self._flows: dict[str, dict[str | None, AnyFlow]] = {}  # by name in the store, and version
        self._names: dict[AnyFlow, str] = {}
        self._waits: dict[asyncio.Timeout, asyncio.Task[Any] | None] = {}
        self._has_drained = False
        self._loop: asyncio.AbstractEventLoop | None = None
        self._engine: Engine | None = None  # the server's

    @property
    def unavailable_reason(self) -> str | None:
        """Why the store is unavailable, or None. Only an engine that runs jobs keeps polling it."""
        runner = self.durable._runner
        if runner is not None and self.durable.state != "running":
            return "the durable engine has stopped"
        failure = None if runner is None else runner.connection.failure
        return None if failure is None else f"the store is unavailable: {failure}"

    @property
    def systems(self) -> tuple[ActorSystem, ...]:
        """The actor system of the `DurableEngine`, once it has one."""
        runner = self.durable._runner
        return (
            ()
            if runner is None or runner.connection.loop is not self._loop
            else (self.durable.system,)
        )

    # --- life cycle ---

    async def start(self, engine: Engine, flows: Iterable[ServedFlow]) -> None:
        """Start the `DurableEngine` if it is new, with its steps on `engine`."""
        if not isinstance(self._store, DurableEngine) and self.durable.state != "new":
            self.durable = DurableEngine(self._store)  # an ASGI application starts again
        durable = self.durable
        served = list(flows)
        if durable.state in ("draining", "closed"):
            raise EngineClosed("durable", durable.state)
        self._has_drained = False
        self._loop = asyncio.get_running_loop()
        self._engine = engine
        if durable.state == "new":
            _users.setdefault(durable, _Users())
        users = self._users = _users.get(durable)
        if users is not None:
            users.serving.add(self)
            users.running.add(self)
            async with users.starting:
                if durable.state == "new":
                    _share(engine, durable, is_alone=all(is_durable(s.flow) for s in served))
                    self._register(served)
                    durable._prepares = True
                    await durable.start()
        await self.add(served)

    async def add(self, flows: Iterable[ServedFlow]) -> None:
        """Run jobs of the durable ones among some flows, and open the resources of their steps."""
        durable = self.durable
        added = self._register(flows)
        if added and self._users is not None:
            async with self._users.starting:
                if durable._runner is None:  # it has had no flows so far
                    await durable._start_runner()
        if (
            durable._runner is None
            or durable._runner.connection.loop is not asyncio.get_running_loop()
        ):
            return
        registry = durable._registry
        registry.find_fallbacks()
        runnable = [each for each in added if self._names[each] not in registry.missing_labels]
        await prepare_steps(durable._runner.engine, runnable, registry.labels)

    def _register(self, flows: Iterable[ServedFlow]) -> list[AnyFlow]:
        registry = self.durable._registry
        added = []
        only_submits = self._users is None and self.durable._runner is None
        for served in (each for each in flows if is_durable(each.flow)):
            flow = served.flow
            compiled(flow)
            values.allow_flow(flow)
            name = self._names.get(flow) or registry.registered_name(flow) or served.name
            if not only_submits:
                registry.add(name, flow)
                if not goes_by_kind(flow):
                    registry.add_alias(flow)
            self._names[flow] = name
            self._flows.setdefault(name, {})[flow.meta.version] = flow
            added.append(flow)
        return added

    def release(self) -> None:
        """Start no further step, and release all jobs to other engines. Calls still store jobs."""
        if (runner := self.durable._runner) is not None:
            runner.tasks.spawn(runner.drain(None))

    async def drain(self, timeout: float) -> None:
        """Release the jobs if no other server uses the engine, and stop the waits of calls."""
        users = self._users
        runner = self.durable._runner
        try:
            if users is not None:
                users.serving.discard(self)
                if not users.serving and runner is not None and self.durable.state == "running":
                    await runner.drain(timeout)
        finally:
            self.end_waits()

    def end_waits(self) -> Collection[object]:
        """Respond to the calls whose jobs are stored, without their results. Returns their
        tasks.
        """
        self._has_drained = True
        for wait in (each for each in self._waits if not each.expired()):
            wait.reschedule(0)
        return set(self._waits.values())

    async def stop(self, timeout: float = 0.0) -> None:
        """Shut down the `DurableEngine` if a server has started it, and this is the last one."""
        users = self._users
        if users is None or self not in users.running:
            return
        users.serving.discard(self)
        users.running.discard(self)
        if users.running:
            return
        del _users[self.durable]
        try:
            if self.durable.state != "new":
                await self.durable.shutdown(timeout)
        finally:
            if users.shared_engine is not None:
                await users.shared_engine.shutdown(0.0)

    def takes_over(self, engine: Engine) -> bool:
        """Return whether steps still need an engine. The last server then shuts it down."""
        users = self._users
        if users is None or not users.running or self.durable._given_engine is not engine:
            return False
        users.shared_engine = engine
        return True

    # --- calls ---

    async def answer(self, call: Call, served: ServedFlow, data: Any, wait_s: float) -> Answer:
        """Store the job of a call, and wait for it. See `Call.job_wait`."""
        key = call.idempotency_key
        rng = self.durable._jobs.connection.rng
        job_id = call.job_id or (rng.randbytes(16).hex() if key is None else None)
        job_id = job_id or job_id_of(call.caller, key)
        tracer = None if self._engine is None else tracer_of(self._engine)
        answer = partial(self._answer, call, served, job_id, data, wait_s)
        return await (
            answer() if tracer is None else _in_span(tracer, call, served, job_id, answer)
        )

    async def _answer(
        self, call: Call, served: ServedFlow, job_id: str, data: Any, wait_s: float
    ) -> Answer:
        flow = served.flow
        jobs = self.durable._jobs
        try:
            check_id("idempotency-key", job_id)
            name = self._names.get(flow, served.name)
            job = new_job(job_id, jobs.connection.rng.randbytes(16), flow, data, name=name)
        except (CodecError, ConfigError) as error:
            wrong = FlowInputError(served.name, None, str(error))
            return Answer(Code.INVALID_INPUT, error=wrong)
        job.head.priority = level_of(call.priority)
        head = await self._store_job(call, job, flow)
        if isinstance(head, Answer):
            return head
        state = JobState(head.id, head.flow, flow, head.status)
        if wait_s or head.status in FINISHED:
            state = await self._waited(state, wait_s or _RETRY_S)
        if call.job_wait is not None:
            return Answer(Code.OK, state)
        return state.answer or self._unfinished(call, state)

    async def _store_job(self, call: Call, job: NewJob, flow: AnyFlow) -> Head | Answer:
        """Return the stored job's row, or the error. A write may be applied after its caller
        has got an error, so a call that cannot name its job again writes nothing during an outage.
        """
        jobs = self.durable._jobs
        job_id = job.head.id
        is_named = call.job_id is not None or call.idempotency_key is not None
        timeout_s = inf if call.job_id or call.timeout is None else call.timeout
        limit_s = max(timeout_s, _STORING_MIN_S) if timeout_s < UNAVAILABLE_S else None
        may_repeat = True
        try:
            async with jobs.connection.time_limit(job_id, limit_s):
                while not is_named and jobs.runner is not None and jobs.connection.failure:  # noqa: ASYNC110
                    await asyncio.sleep(POLL_S)
                may_repeat = is_named
                if call.idempotency_key == job_id:
                    return await self._create_for_key(job, flow)
                return await jobs.create(job)
        except errors.KeyReused:
            return Answer(Code.KEY_REUSED, error=errors.KeyReused(call.idempotency_key or job_id))
        except (errors.StoreUnavailable, ConfigError) as error:
            _log.warning("%s", error)
            return _unavailable(None if may_repeat else job_id)

    async def _create_for_key(self, job: NewJob, flow: AnyFlow) -> Head:
        """Store the job of a record with a key. The key is its id, unless another flow's job has
        that: several groups may read the record. The id is then derived from the flow and the key.
        """
        jobs = self.durable._jobs
        key = job.head.id
        derived = job_id_of("record", job.head.flow, key)
        while True:
            # The job with the derived id may outlive the one that has the key.
            of_key, of_derived = await jobs.connection.get([keys.head(key), keys.head(derived)])
            holder = None if of_key is None else Head.of(of_key.value)
            if of_derived is not None or (holder and not self._is_job_of(holder, job, flow)):
                return await jobs.create(NewJob(replace(job.head, id=derived), job.given))
            try:
                return await jobs.create(job)
            except errors.KeyReused:
                if holder is not None:
                    raise

    def _is_job_of(self, head: Head, job: NewJob, flow: AnyFlow) -> bool:
        return head.flow == job.head.flow or self._flow_of(head) is flow

    async def _waited(self, state: JobState, wait_s: float) -> JobState:
        """Return a job when it has finished or paused, or as it was if that takes too long."""
        wait = asyncio.timeout(0 if self._has_drained else None if wait_s == inf else wait_s)
        try:
            with suppress(TimeoutError, errors.StoreUnavailable, ConfigError):  # it is stored
                async with wait:
                    self._waits[wait] = asyncio.current_task()
                    final = await self.durable._final_state_of(state.id, skips_time=wait_s == inf)
                    return _state_of(*final, state.flow)
        finally:
            self._waits.pop(wait, None)
        return state

    def _unfinished(self, call: Call, state: JobState) -> Answer:
        """Return the `Answer` to a call that waits no longer. Without a key, a retry on another
        server would make a second job.
        """
        text = f"job {state.id!r} has not finished yet, and continues without this call"
        if not self._has_drained:
            return Answer(Code.TIMED_OUT, error=TimeoutError(text))
        error: Exception = errors.OutcomeUnknown(state.name)
        if call.idempotency_key is not None:
            error = errors.ServerDraining(_RETRY_S)
        error.args = (f"the server is shutting down; {text}",)
        if call.idempotency_key is None:
            return Answer(Code.OUTCOME_UNKNOWN, error=error)
        return Answer(Code.DRAINING, error=error, retry_after=_RETRY_S)

    async def find(self, job_id: str, caller: str | None, *, cancel: bool = False) -> Answer:
        """Return the `JobState` of a caller's job as the value of an `Answer`."""

        async def read_state() -> JobState:
            state = await self._read(job_id, caller)
            if not cancel or state.status in FINISHED:
                return state
            await self.durable._jobs.cancel(job_id)
            return await self._read(job_id, caller)

        return await self._answer_about(job_id, read_state)

    async def follow(self, job_id: str, caller: str | None, after: int) -> Answer:
        """Return a reader of a caller's job as the value of an `Answer`. See `Jobs.follow`."""

        async def open_reader() -> object:
            head, _, _ = await self._own_job(job_id, caller)
            # With the job's row, the reader rejects a later job that has the same id.
            return partial(self._next_update, StreamPosition(job_id, after, head))

        return await self._answer_about(job_id, open_reader)

    async def _next_update(self, position: StreamPosition) -> StreamUpdate | None:
        try:
            return await self.durable._jobs.streams.next_update(position, _sent_value)
        except JobNotFound:
            return None
        except (CodecError, ConfigError) as error:
            _log.warning("the stream of job %r is closed: %s", position.job_id, error)
            return None

    async def _answer_about(self, job_id: str, read: Callable[[], Awaitable[object]]) -> Answer:
        try:
            async with self.durable._jobs.connection.time_limit(job_id):
                return Answer(Code.OK, await read())
        except JobNotFound:
            return Answer(Code.NOT_FOUND, error=JobNotFound(f"there is no job {job_id!r}"))
        except (errors.StoreUnavailable, ConfigError) as error:
            _log.warning("%s", error)
            return _unavailable()

    async def _read(self, job_id: str, caller: str | None) -> JobState:
        others = keys.outcome, output_rows.progress_key
        head, flow, (outcome, progress) = await self._own_job(job_id, caller, others)
        (head,) = await with_paused_children(self.durable._jobs.connection, [head])
        state = _state_of(head, None if outcome is None else Outcome.of(outcome.value), flow)
        return replace(state, progress=progress_of(progress, _sent_value))

    async def _own_job(
        self, job_id: str, caller: str | None, others: Iterable[Callable[[str], bytes]] = ()
    ) -> tuple[Head, AnyFlow, list[Row | None]]:
        """Return a job's row, its flow, and its rows with some other keys. Raises `JobNotFound`
        also if the caller may not see the job.
        """
        if not job_id or _SCHEDULED.search(job_id):
            raise JobNotFound(job_id)
        wanted = [key_of(job_id) for key_of in others]
        row, *rows = await self.durable._jobs.connection.get_job(job_id, *wanted)
        head = None if row is None else Head.of(row.value)
        if head is None or head.is_being_deleted or head.caller != caller:
            raise JobNotFound(job_id)
        if (flow := self._flow_of(head)) is None:
            raise JobNotFound(job_id)
        return head, flow, rows

    def _flow_of(self, head: Head) -> AnyFlow | None:
        """Return the flow of a job. Without its result type, hidden fields would be shown."""
        catalog = self.durable._registry.catalog
        versions = self._flows.get(head.flow) or {
            each.version: each.flow for each in catalog if each.name == head.flow
        }
        return versions.get(head.version) or next(reversed(versions.values()), None)


async def _in_span(
    tracer: Tracer,
    call: Call,
    served: ServedFlow,
    job_id: str,
    answer: Callable[[], Awaitable[Answer]],
) -> Answer:
    """Answer a call within its span, below which is that of its job."""
    own = call.span = call.span if call.trace is None else tracer.join(call.trace)
    current_trace.set(own)
    if own is None or not own.sampled:
        return await answer()
    if call.on_span is not None:
        call.on_span(own)
    began = tracer.clock()
    error: BaseException | str | None = "cancelled"
    try:
        answered = await answer()
        error = answered.error
    except Exception as raised:
        error = raised
        raise
    finally:
        parent_id = "" if call.trace is None else call.trace.span_id
        tracer.record(own, parent_id, served.name, "served", began, error, {"job_id": job_id})
    return answered


def _share(engine: Engine, durable: DurableEngine, *, is_alone: bool) -> None:
    """Run steps on a server's engine, unless that would override settings. They leave half of its
    slots to calls, if there are any.
    """
    slots = engine.max_concurrency if is_alone else max(1, engine.max_concurrency // 2)
    is_default = durable._max_concurrency in (None, _DEFAULT_STEPS)
    has_enough_slots = is_default or durable.max_concurrency <= slots
    durable._resources = tuple(dict.fromkeys((*engine._resources, *durable._resources)))
    has_resources = durable._resources == engine._resources
    if has_enough_slots and has_resources and durable._isolation in ("auto", engine._isolation):
        durable._given_engine = engine
        durable.max_concurrency = min(durable.max_concurrency, slots)


def _state_of(head: Head, outcome: Outcome | None, flow: AnyFlow) -> JobState:
    answer = None
    if head.pause_reason is not None:
        paused = JobPaused(head.id, head.pause_reason, head.step, head.error)
        answer = Answer(Code.FAILED, error=paused)
    elif head.status in FINISHED and outcome is not None:
        try:
            answer = _answer_of(outcome, flow)
        except ValueError as error:  # the classes of the result have changed
            _log.error("the result of job %r cannot be read", head.id, exc_info=exc_info_of(error))
            answer = Answer(Code.FAILED, error=error)
    return JobState(head.id, head.flow, flow, head.status, answer)


def _answer_of(outcome: Outcome, flow: AnyFlow) -> Answer:
    if not outcome.is_error:
        return Answer(Code.OK, values.load_as(outcome.data, Any))
    error = load_error(outcome.data)
    if isinstance(error, OutcomeUnknown):
        return Answer(Code.OUTCOME_UNKNOWN, error=errors.OutcomeUnknown(flow.meta.name))
    if isinstance(error, JobTimeout) and not is_in_flow(error):
        return Answer(Code.TIMED_OUT, error=error)
    # Once more, as engines before 0.4.0 store errors without the mark.
    return answer_to_error(error_of_run(error, flow), flow.meta.name)


def _sent_value(data: bytes) -> Any:
    """Return stored output or progress as JSON values and bytes. A part without a JSON form becomes
    a string, as a reader could never get past an error.
    """
    try:
        return _UNTYPED.values(values.load_as(data, Any))
    except Exception:  # noqa: BLE001  # also of serializers of the user's
        return values.load_plain(data)


def _unavailable(unsure_id: str | None = None) -> Answer:
    """Return the `Answer` during an outage. It does not reveal the store's address. With the id of
    a job that a retry would duplicate, it is one that clients do not retry.
    """
    error = errors.StoreUnavailable(_RETRY_S)
    if unsure_id is not None:
        error.args = (f"the store is unavailable, and may have stored the job {unsure_id!r}",)
        return Answer(Code.OUTCOME_UNKNOWN, error=error)
    error.args = ("the store is unavailable: retry later, with the same idempotency key",)
    return Answer(Code.OVERLOADED, error=error, retry_after=_RETRY_S)
