"""The life cycle of a consumer: its start, readiness, drain and stop.

A *consumer* runs a flow on each message of a broker, such as Kafka or Redis. To *drain* it is to
stop reading and to wait for the messages in flight.

A `Session` is one connection to the broker, together with the messages in flight on it. Its
`Source` is the part that is specific to the broker. A supervised `SessionActor` owns the session,
and runs a *watchdog* task that ends if the session makes no progress. If the session fails or gets
stuck, the actor fails, and its supervisor restarts it with a new session after a backoff.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from holon_actors import durable
from holon_actors.actors import Actor, ActorRef, Backoff, Child, OneForOne, Supervisor
from holon_actors.actors.kernel.component import Component
from holon_actors.errors import HolonError
from holon_actors.flows.durations import Duration
from holon_actors.integrations.consuming import liveness
from holon_actors.integrations.consuming.ending import end_tasks
from holon_actors.integrations.consuming.metrics import read_consumer
from holon_actors.integrations.consuming.session import Session
from holon_actors.integrations.consuming.settings import ConsumerSettings
from holon_actors.integrations.consuming.source import Source
from holon_actors.runtime import Engine
from holon_actors.serving import Catalog, IdempotencyStore
from holon_actors.serving.lifecycle import DRAIN_S, FlowServing, check_first_start, flow_server
from holon_actors.telemetry.metric_values import Readings
from holon_actors.typed_values.units import to_seconds
from holon_actors.util.forks import new_rng
from holon_actors.util.user_errors import add_note, error_text
from holon_actors.util.wire_names import wire_named

if TYPE_CHECKING:
    from holon_actors.serving.jobs import StoreSetting


CLOSE_S = 30.0  # how long the supervisor waits for a session to close
# A consumer is not ready once its broker has been silent for this long, which is the time of three
# requests of an idle consumer.
SILENT_S = 15.0
_RESTARTS = OneForOne(max_restarts=1_000, window=3600.0, backoff=Backoff(initial=1.0, max=30.0))


@wire_named("holon_actors.integrations.consuming.consumer.ConsumerStuck")
class ConsumerStuck(HolonError):
    """A consumer made no progress for a minute although its broker responds. The consumer restarts
    its session. If the cause is a thread that has timed out, the consumer stops with this error.
    """


class Consumer(FlowServing):
    """Runs a flow on the messages of a broker. Subclasses create the source."""

    def __init__(
        self,
        settings: ConsumerSettings,
        engine: Engine | None,
        idempotency_store: IdempotencyStore | None,
        store: StoreSetting | None = None,
    ) -> None:
        slots = settings.concurrency
        self._settings = settings
        self._engine = engine or Engine(max_concurrency=slots, queue_size=2 * slots)
        self._store = idempotency_store
        self._served_jobs = None if store is None else durable.ServedJobs(store)
        self._jobs = self._served_jobs
        self._session: Session | None = None
        self._supervisor: ActorRef[Any] | None = None
        # Done once the first session has tried to connect. `start` waits for it.
        self._opened: asyncio.Future[None] | None = None
        self._has_drained = False
        self._failure: str | None = None  # why the last session failed
        # The time of the start, or of the broker's last response to an earlier session.
        self._silent_since = 0.0
        # Totals over all sessions: processed messages, failed attempts, and dead letters.
        self.counts = {"done": 0, "failed": 0, "dead": 0}

    def _make_source(self) -> Source:
        raise NotImplementedError

    async def start(self) -> None:
        """Start consuming. While the broker is unreachable, the consumer waits for it; `stop`
        interrupts that wait. Raises `ConfigError` if the broker rejects the login or does not have
        the source to read, or if the consumer has started before.
        """
        # An engine that the consumer has started has stopped with it.
        check_first_start(type(self).__name__, has_started=self._started_engine)
        self._has_drained = False
        catalog = Catalog({self._settings.name: self._settings.flow})
        await self._start_engine(catalog)
        if self._has_drained:  # `stop` was called while the engine started.
            await self._end_engine()
            return
        if self._served_jobs is not None:
            self._served_jobs.add_group(self._settings.flow, self._settings.group)
        loop = asyncio.get_running_loop()
        timeout = self._settings.timeout
        server = flow_server(
            catalog, self._engine, loop, store=self._store, timeout=timeout, external=True
        )
        self._begin(server)
        self._silent_since = loop.time()
        opened = self._opened = loop.create_future()
        child = Child(SessionActor, self, opened, shutdown=CLOSE_S)
        self._supervisor = Component(self._engine.system, Supervisor, [child], _RESTARTS).ref
        self._engine.system.add_metrics(self._read_metrics)
        try:
            await opened
        except BaseException:
            await self.stop()
            raise

    def _read_metrics(self, readings: Readings) -> None:
        if self._session is not None:
            silent_s = self._engine.system.loop.time() - self._last_response()
            read_consumer(self._session, self.counts, silent_s, readings)

    def _last_response(self) -> float:
        responded_at = None if self._session is None else self._session.source.last_response
        return self._silent_since if responded_at is None else max(responded_at, self._silent_since)

    def _new_session(self) -> Session:
        """Create a session, with the previous one's failure and its count of lost messages."""
        assert self._server is not None
        self._silent_since = self._last_response()
        lost = self.lost
        self._session = Session(
            self._make_source(),
            self._server,
            self._settings,
            self.counts,
            clock=asyncio.get_running_loop().time,
            rng=new_rng(),  # for the jitter of retries
            on_hang=self._stop_for_thread,
        )
        self._session.lost = lost
        if self._failure is not None:
            self._session.note_problem("read", self._failure)
        return self._session

    def _stop_for_thread(self, reason: str) -> None:
        cure = 'restart the process; isolation="process" or a timeout in the client would end it'
        self._on_engine_closed(ConsumerStuck(f"{reason}: {cure}"))

    @property
    def lost(self) -> int:
        """The number of messages that the broker deleted before the group had processed them."""
        return 0 if self._session is None else self._session.lost

    def _why_unable(self) -> str | None:
        """Return why the consumer cannot read messages or write results at the moment."""
        session = self._session
        if session is None:
            return "starting"
        now = self._engine.system.loop.time()
        reason = session.problem
        expects_responses = session.source.last_response is not None and now >= session.pauses_until
        if reason is None and expects_responses:
            silent_s = now - self._last_response()
            if silent_s > SILENT_S:
                reason = f"the broker has not responded for {silent_s:.0f} s"
        return None if reason is None else f"{session.source.name}: {reason}"

    @property
    def last_progress(self) -> float | None:
        """The event loop's time at which the last poll finished, even an unsuccessful one."""
        return None if self._session is None else self._session.last_poll

    @property
    def lag(self) -> int | None:
        """The number of messages that no consumer has started, as the broker last reported it. None
        if the broker has not reported it.
        """
        return None if self._session is None else self._session.source.lag

    async def run(self, drain_timeout: Duration | None = None) -> int:
        """Start, consume until SIGTERM or Ctrl-C, then drain and stop. Returns the result of
        `drain`. A second signal interrupts the drain.
        """
        return await super().run(self._drain_s(drain_timeout))

    def _drain_s(self, timeout: Duration | None) -> float:
        if timeout is None:
            return max(DRAIN_S, self._settings.grace_s)
        return to_seconds("drain(timeout)", timeout)

    async def drain(self, timeout: Duration | None = None) -> int:
        """Stop reading, and wait up to `timeout` seconds for the messages in flight: by default the
        flow's time limit plus 5 seconds, and at least 30. Returns the number of messages that were
        abandoned; the broker redelivers them.
        """
        self._is_leaving = True
        try:
            if self._session is None:
                return 0
            timeout = self._drain_s(timeout)
            return await self._drain_with_jobs(self._session.drain(timeout), timeout)
        finally:
            self._has_drained = True

    async def _tell_end(self) -> None:
        """Leave the group after the engine has closed, so that other members get the messages."""
        if self._is_leaving:
            return
        self._is_leaving = True
        if self._session is not None:
            await self._session.drain(self._drain_s(None))
        if self._supervisor is not None:
            self._supervisor.stop()

    async def stop(self) -> None:
        """Drain, and leave the consumer group. After an earlier drain, this does not wait again."""
        try:
            await self.drain(0.0 if self._has_drained else None)
        finally:
            supervisor, self._supervisor = self._supervisor, None
            if self._opened is not None and not self._opened.done():
                self._opened.set_result(None)
            if supervisor is not None:
                self._engine.system.remove_metrics(self._read_metrics)
                supervisor.stop()
                await supervisor.wait_stopped()
            await self._end_engine()


@dataclass(frozen=True, slots=True)
class _Ended:
    """Tells a `SessionActor` that its session's task or its watchdog has ended. Local only."""

    task: asyncio.Task[None]


class SessionActor(Actor):
    """Owns a session. If the session ends, this actor fails, and its supervisor restarts it."""

    def __init__(self, consumer: Consumer, opened: asyncio.Future[None]) -> None:
        self._consumer = consumer
        self._opened = opened  # done once the first session has tried to connect
        self._task: asyncio.Task[None] | None = None
        self._watchdog: asyncio.Task[None] | None = None

    def started(self) -> None:
        """Start a session, unless a drain has started."""
        if self._consumer._is_leaving:
            self._on_opened()
            return
        self._session = self._consumer._new_session()
        self._task = self._start_task(self._session.run(self._on_opened))
        watch = liveness.wait_until_stuck(self._session, self.system.loop.time)
        self._watchdog = self._start_task(watch)

    def _start_task(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run `work` in a task, and send this actor `_Ended` when the task ends."""

        def tell_end(task: asyncio.Task[None]) -> None:
            if task in (self._task, self._watchdog):  # Otherwise this actor has cancelled the task.
                self.ref.tell(_Ended(task))

        task = self.system.loop.create_task(work)
        task.add_done_callback(tell_end)
        return task

    def _on_opened(self) -> None:
        if not self._opened.done():
            self._opened.set_result(None)

    async def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        """Fail if the session has failed, or makes no progress."""
        match message:
            case _Ended(task) if task is self._task:
                await self._on_end(task)
            case _Ended(task) if task is self._watchdog:
                await self._on_stuck(task)
            case _Ended():  # The task is of an earlier session: the mailbox outlives a restart.
                pass
            case _:
                self.unhandled(message)

    async def _on_end(self, task: asyncio.Task[None]) -> None:
        """Handle the end of the session's task. An error fails the start, or else this actor."""
        error = None if task.cancelled() else task.exception()
        if error is None:
            return  # The session was drained.
        if not self._opened.done():
            self._opened.set_exception(error)  # `Consumer.start` raises it.
            return
        await self._fail(error)

    async def _on_stuck(self, task: asyncio.Task[None]) -> None:
        """Handle the end of the watchdog: fail, unless the consumer is draining or stopping."""
        if not self._consumer._is_leaving and not task.cancelled():
            text = f"{self._session.source.name}: no progress for {liveness.STUCK_S:g} s"
            await self._fail(task.exception() or ConsumerStuck(text))

    async def _fail(self, error: BaseException) -> None:
        """Close the session, and raise `error` so that the supervisor restarts this actor.

        The supervisor calls `stopped` only after its backoff. Until then, an open session would
        keep its partitions and entries from other members. During a drain the session stays open,
        because the drain may still use it.
        """
        reason = self._consumer._failure = f"{type(error).__name__}: {error_text(error)}"
        self._session.note_problem("read", reason)
        try:
            if not self._consumer._is_leaving:
                await self.stopped()
        except Exception as closing:  # noqa: BLE001
            # The first error remains the reason for the restart.
            add_note(error, f"The session could not be closed: {closing!r}")
        raise error

    async def stopped(self) -> None:
        """End the session."""
        task, self._task = self._task, None
        watchdog, self._watchdog = self._watchdog, None
        if task is None or watchdog is None:
            return
        # The watchdog may be probing the broker over a connection of its own, which takes as long
        # to close as the session's. Cancel it first, so that the two close at the same time.
        watchdog.cancel()
        try:
            await end_tasks(task)
            await self._session.close()
        finally:
            await end_tasks(watchdog)
