"""The bootstep that feeds Celery's own worker with the jobs of its queues.

A `JobConsumer` claims the jobs on the store's event loop, as many as the worker's prefetch limit
and its `Slots` allow. Each becomes a `Delivery`, which reaches the worker's thread through its
connection.

The consumer starts after the pool has forked, and stops after the pool's last task. A process that
is forked later has none of its threads, and opens its own connections.
"""

import logging
import os
import sys
import threading
import time
from collections.abc import Sequence
from functools import partial
from typing import Any

from celery import bootsteps, signals, states
from celery.concurrency import prefork, solo
from celery.worker.state import revoked

from holon_actors.durable.client import JobStore, read_values
from holon_actors.durable.consumer import ClaimedJob, JobConsumer
from holon_actors.errors import ConfigError
from holon_actors.flows.durations import seconds_of
from holon_actors.integrations.celery.application import LEASE_S
from holon_actors.integrations.celery.broadcasts import Outbox
from holon_actors.integrations.celery.delivery import Delivery
from holon_actors.integrations.celery.inbox import Action
from holon_actors.integrations.celery.job_history import Position, position_after
from holon_actors.integrations.celery.messages import FORMAT, TaskFailed, TaskMessage, flow_name
from holon_actors.integrations.celery.recovery import recover
from holon_actors.integrations.celery.requests import text_of
from holon_actors.integrations.celery.slots import Slots
from holon_actors.integrations.celery.task_store import REVOKED, STATE, TaskStore
from holon_actors.util.forks import pause_during_forks

_CHECK_S = 0.5  # Messages that wait in the worker are checked at this interval.
_CHECKED_MAX = 200
_FORK_WAIT_S = 30.0  # A process of the pool lives long, so its fork waits long for a safe moment.

_log = logging.getLogger("holon_actors.celery")


class Deliveries(bootsteps.StartStopStep):
    """The tasks that one worker has. `worker` is Celery's `Consumer`, which calls `start` and
    `stop` for each of its connections, and `shutdown` at the end.
    """

    requires = ("celery.worker.consumer.tasks:Tasks",)

    _consumer: JobConsumer
    _outbox: Outbox

    def __init__(self, worker: Any, **options: Any) -> None:
        super().__init__(worker, **options)
        self.worker = worker
        self.app = worker.app
        self.channel: Any = None
        self.has_processes = isinstance(worker.pool, prefork.TaskPool)
        self._lease_s = seconds_of("HOLON_LEASE", os.environ.get("HOLON_LEASE") or LEASE_S)
        self._retention_s = seconds_of("HOLON_RETENTION", os.environ.get("HOLON_RETENTION") or "7d")
        failed_retention = os.environ.get("HOLON_FAILED_RETENTION") or self._retention_s
        self._failed_retention_s = seconds_of("HOLON_FAILED_RETENTION", failed_retention)
        self._store = TaskStore.of(self.app)
        self._store.workers += 1
        self._is_open = False
        self._is_consuming = False
        self._by_tag: dict[str, Delivery] = {}
        self._unstarted: set[Delivery] = set()
        self._unacknowledged: set[Delivery] = set()
        self._are_queues_outdated = False
        blocks_when_full = isinstance(worker.pool, solo.TaskPool) or worker.pool.is_green
        self._slots: Slots[Delivery] = Slots(blocks_when_full=blocks_when_full)
        # Celery 5.5 does not have this setting.
        self._is_prefetch_disabled = bool(self.app.conf.get("worker_disable_prefetch"))
        if self._is_prefetch_disabled:
            logging.getLogger("celery.worker.consumer.tasks").addFilter(_is_true_of_holon)

    # --- the worker's life cycle ---

    def start(self, worker: Any) -> None:
        """Deliver through the worker's new connection."""
        # Celery has forgotten the messages of an earlier connection that had not started.
        for delivery in self._unstarted.copy():
            delivery.release()
        self.channel = worker.task_consumer.channel
        if not self._is_open:
            self._store.call(self._open)
            self._is_open = True
            signals.task_received.connect(self._on_received, dispatch_uid=id(self))
            signals.task_revoked.connect(self._on_revoked, dispatch_uid=id(self))
            signals.worker_shutting_down.connect(self._on_shutting_down, dispatch_uid=id(self))
        self.channel.deliveries = self
        self._is_consuming = True
        self._slots.is_blocked = False
        self._serve_queues()

    async def _open(self, jobs: JobStore) -> None:
        self._consumer = JobConsumer(
            jobs.connection.store, self, self._lease_s, self._retention_s, self._failed_retention_s
        )
        if self.has_processes:
            pause_during_forks(
                self._consumer.connection.loop,
                threading.current_thread(),
                owner="celery",
                wait_s=_FORK_WAIT_S,
                on_busy=_warn_of_busy_fork,
            )
        self._outbox = Outbox(self._consumer.connection)
        self._store.outboxes[os.getpid()] = self._outbox
        self._consumer.start(needs_keeper=not self.has_processes)
        self._consumer.repeat(self._outbox.send_next)
        self._consumer.repeat(self._check_unstarted)
        self._consumer.repeat(self._check_blocked)

    def stop(self, worker: Any) -> None:
        """Take no further task, and release those that have not started."""
        self._is_consuming = False
        for delivery in self._unstarted.copy():
            delivery.drop()

    def _on_shutting_down(self, **_: Any) -> None:
        # With the pools solo and gevent, Celery may call `stop` only after a task has ended.
        self._is_consuming = False

    def shutdown(self, worker: Any) -> None:
        """Write the last changes, and release the lease."""
        self.stop(worker)
        # The pool forgets a task that it has just sent to a process, which still runs it. The next
        # worker therefore has to look for a result first.
        for delivery in self._unstarted.copy():
            delivery.job.abandon()
        if self._is_open:
            self._is_open = False
            self._store.workers -= 1
            signals.task_received.disconnect(dispatch_uid=id(self))
            signals.task_revoked.disconnect(dispatch_uid=id(self))
            signals.worker_shutting_down.disconnect(dispatch_uid=id(self))
            self._store.call(self._close)

    async def _close(self, _: JobStore) -> None:
        self._store.outboxes.pop(os.getpid(), None)
        await self._outbox.close()
        await self._consumer.close()

    # --- for the channel ---

    def note_queues(self) -> None:
        """Claim the tasks of the queues from which the channel now consumes."""
        queues = set(self.channel.task_queues.values())
        if not queues:
            self._serve_queues()
        elif not self._are_queues_outdated:
            # Celery adds or cancels its queues one by one, and only the final set matters.
            self._are_queues_outdated = True
            self.call_in_worker(self._serve_queues)
        for delivery in self._unstarted.copy():
            if delivery.message.queue not in queues:
                delivery.drop()

    def _serve_queues(self) -> None:
        queues = list(self.channel.task_queues.values())
        order = self.app.conf.broker_transport_options.get("queue_order_strategy")
        if order == "sorted":
            queues.sort()
        tasks = list(self.worker.strategies)
        groups = {queue: [flow_name(task, queue) for task in tasks] for queue in queues}
        self._are_queues_outdated = False
        self._consumer.serve(groups, takes_turns=order not in ("priority", "sorted"))

    def settle(self, tag: str, *, is_rejected: bool, requeue: bool = False) -> None:
        """Note that Celery has acknowledged or rejected a message."""
        delivery = self._by_tag.get(tag)
        if delivery is not None:
            delivery.settle(is_rejected=is_rejected, requeue=requeue)

    def _on_received(self, request: Any, **_: Any) -> None:
        message = getattr(request, "message", None)  # An own `Strategy` may send anything.
        delivery = self._by_tag.get(getattr(message, "delivery_tag", ""))
        if delivery is not None:
            delivery.watch(request)

    def _on_revoked(self, request: Any, **_: Any) -> None:
        delivery = self._by_tag.get((request.properties or {}).get("delivery_tag", ""))
        if delivery is not None:
            delivery.finish(states.REVOKED)

    # --- for the consumer ---

    @property
    def _prefetch_limit(self) -> int:
        return int(self.channel.qos.prefetch_count or sys.maxsize)

    @property
    def _pool_size(self) -> int:
        autoscaler = getattr(self.worker.controller, "autoscaler", None)
        if autoscaler is not None:
            return int(autoscaler.max_concurrency)
        if self.has_processes:
            return getattr(self.worker.pool, "num_processes", 0)  # A stopped pool has none.
        return int(self.worker.pool.limit or 1)

    @property
    def free_slots(self) -> int:
        """The number of further tasks that the pool would start at once."""
        return self._slots.free_among(self._pool_size)

    @property
    def room(self) -> int:
        """The number of further tasks that the worker takes."""
        if not self._is_consuming or self._are_queues_outdated or self._slots.is_blocked:
            return 0
        room = max(self._prefetch_limit - len(self._unacknowledged), 0)
        if self._is_prefetch_disabled or not self._slots.is_prefetch_useful:
            return min(room, self.free_slots)
        return room

    @property
    def needs_jobs(self) -> bool:
        """True for a free slot, and once half of the prefetched tasks have started, so that claims
        come in batches.
        """
        if self.free_slots:
            return self.room > 0
        return self.room >= max(len(self._unstarted), 1)

    def take(self, jobs: Sequence[ClaimedJob]) -> None:
        """Pass claimed jobs to the worker's thread."""
        positions = {}
        for job in jobs:
            try:
                position = _position_of(job)
                positions[Delivery(self, job, position.message)] = position
            except Exception as error:  # noqa: BLE001  # No input may stop the worker.
                _log.error("the job %r is rejected: %s", job.head.id, text_of(error))
                job.finish(TaskFailed(text_of(error)))
        for delivery in positions:
            self._slots.note_claim(delivery, delivery.claimed_at)
            self._by_tag[delivery.tag] = delivery
            self._unstarted.add(delivery)
            self._unacknowledged.add(delivery)
        # The next poll does not wait for this read, or a pool with quick tasks would fall idle.
        self._consumer.tasks.spawn(self._read_values_and_pass_on(positions))

    async def _read_values_and_pass_on(self, positions: dict[Delivery, Position]) -> None:
        names = []
        for delivery in positions:
            names.append(REVOKED + delivery.message.id)
            if delivery.job.head.id != delivery.message.id:
                names.append(STATE + delivery.message.id)
        stored = dict(zip(names, await read_values(self._consumer.connection, names), strict=True))

        actions = []
        for delivery, position in positions.items():
            if self._is_consuming and delivery.message.queue in self.channel.task_queues.values():
                first_action = _first_action(delivery, position, stored)
                actions.append(partial(self._receive, delivery, first_action))
            else:
                delivery.drop()
        self.channel.inbox.put(actions)

    def _receive(self, delivery: Delivery, first_action: Action) -> None:
        if delivery.phase == "over":
            return
        self._slots.note_receipt(delivery, time.monotonic())
        first_action()
        if not delivery.needs_slot:
            self._slots.free(delivery, time.monotonic())
            self._consumer.poll_soon()

    async def _check_blocked(self) -> float:
        """Give back the tasks that wait for a blocked worker, and take none until it continues."""
        unreceived = self._slots.check_blocked(time.monotonic())
        for delivery in unreceived:
            delivery.drop()
        if unreceived:
            self.call_in_worker(self._note_unblocked)
        return _CHECK_S

    def _note_unblocked(self) -> None:
        self._slots.is_blocked = False
        self._consumer.poll_soon()

    async def _check_unstarted(self) -> float:
        """Drop the waiting messages if they must not start, or else look for their revocations.

        The command `revoke` does not come from clients without remote control.
        """
        unstarted = self._unstarted.copy()
        if not self.may_start_tasks:
            for delivery in unstarted:
                delivery.drop()
            return _CHECK_S
        oldest = sorted(unstarted, key=lambda delivery: delivery.claimed_at)[:_CHECKED_MAX]
        long_ago = time.monotonic() - _CHECK_S
        task_ids = [delivery.message.id for delivery in oldest if delivery.claimed_at < long_ago]
        names = [REVOKED + task_id for task_id in task_ids]
        revocations = await read_values(self._consumer.connection, names)
        for task_id, revocation in zip(task_ids, revocations, strict=True):
            if revocation is not None and task_id not in revoked:
                self.call_in_worker(partial(revoked.add, task_id))
        return _CHECK_S

    # --- for a delivery ---

    @property
    def may_start_tasks(self) -> bool:
        """False during a shutdown, and when other workers may soon take this one's tasks."""
        return self._is_consuming and self._consumer.has_lease

    def store_time(self) -> float:
        """Return the time of the store's clock."""
        return self._consumer.connection.now()

    def call_in_worker(self, action: Action) -> None:
        """Have the worker's thread run an action before it takes further tasks."""
        self.channel.inbox.put([action], is_urgent=True)

    def note_start(self, delivery: Delivery, *, is_acknowledged: bool) -> None:
        """Note that the pool has started a task."""
        self._slots.note_receipt(delivery, time.monotonic())
        self._unstarted.discard(delivery)
        if is_acknowledged:
            self._unacknowledged.discard(delivery)
        self._consumer.poll_soon()

    def remove(self, delivery: Delivery) -> None:
        """Forget a delivery that is over."""
        self._by_tag.pop(delivery.tag, None)
        self._unstarted.discard(delivery)
        self._unacknowledged.discard(delivery)
        self._slots.free(delivery, time.monotonic())
        self._consumer.poll_soon()


def _is_true_of_holon(record: logging.LogRecord) -> bool:
    """Return False for Celery's warning that it ignores a setting which `Deliveries` applies."""
    return "transport: holon. Ignoring disable_prefetch" not in record.getMessage()


def _position_of(job: ClaimedJob) -> Position:
    message = job.load_input()
    if not isinstance(message, TaskMessage):
        raise ConfigError("it has the name of a Celery task, but Celery has not published it")
    if message.format > FORMAT:
        raise ConfigError("it is from a newer version of Holon")
    position = position_after(job.records, message)
    is_resumed = job.head.starts_again
    return Position(position.message) if is_resumed else position


def _warn_of_busy_fork() -> None:
    _log.warning("a process is forked while the store's thread is busy, and may hang")


def _first_action(delivery: Delivery, position: Position, stored: dict[str, Any]) -> Action:
    """Return what the worker's thread does with a task, given the values of its id."""
    job = delivery.job
    revocation = stored[REVOKED + delivery.message.id]
    state, _ = stored.get(STATE + delivery.message.id) or (states.PENDING, None)
    has_past = job.records or job.head.has_crashed or state in states.READY_STATES
    if has_past or revocation is not None or job.head.stopping:
        return partial(recover, delivery, position, revocation)
    return delivery.deliver
