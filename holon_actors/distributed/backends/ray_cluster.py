"""Adapts a Ray cluster to `Cluster`. Nothing of Ray is imported before `connect`.

A batch is a task with one CPU, and Ray chooses where it runs. Ray does not retry it: the
coordinator decides that. Each CPU of a node counts as a worker, named NODE/NUMBER. A batch with a
`hash_key` and no labels runs in a Ray actor instead, so that a key stays with one process.

Ray's functions block, so `RayCluster` calls them in threads, through `_Ray`.

A *batch* is a range of a job's tasks. Its *labels* are the resources that it needs, such as "gpu".
A *placeholder* is an empty Ray task, which shows the autoscaler that a slot is missing.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import Any
from uuid import uuid4

from holon_actors.distributed.backends.cluster import (
    Capacity,
    Labels,
    NotStarted,
    Outcome,
    Status,
    Task,
    WorkerDied,
    in_thread,
    reply_of,
)
from holon_actors.distributed.packed import Packed
from holon_actors.util.loops.asyncio_private import quiet_shield, retrieve_exception

_NO_LABELS = ("CPU", "memory", "object_store_memory")  # Ray's other resources count as labels.
_ORPHAN_POLLS = 10  # A task is lost once this many polls in a row find no node with its labels.
_KEYED_THREADS = 4  # An actor needs threads for a batch, for cancelled batches, and for `cancel`.


@dataclass(slots=True)
class _Submitted:
    task: Task
    report: Callable[[Status], None]
    # How many polls in a row have found no node with the labels of the task.
    orphan_polls: int = 0
    # `poll` resolves this future when `orphan_polls` reaches `_ORPHAN_POLLS`.
    is_lost: asyncio.Future[None] = field(default_factory=asyncio.Future)


@dataclass(frozen=True, slots=True)
class _Call:
    """A task that Ray has accepted."""

    result: Future[Outcome]
    cancel: Callable[[], object]


class RayCluster:
    """The Ray cluster at `address`. "auto" means the cluster of this program or machine."""

    def __init__(self, url: str, address: str) -> None:
        self.url = url
        self._address = address
        self._prefix = f"{uuid4().hex}/"  # The keys of this coordinator's tasks start with it.
        self._numbers = count()
        self._ray: _Ray | None = None
        self._submitted: dict[str, _Submitted] = {}  # The tasks in flight, by key.

    async def connect(self) -> None:
        """Connect. Raises `ConnectionError`."""
        self._ray = await asyncio.wrap_future(in_thread(partial(_Ray, self, self._address)))

    @property
    def _connected(self) -> _Ray:
        if self._ray is None:
            raise ConnectionError("the connection to Ray was closed")
        return self._ray

    async def poll(self) -> Mapping[str, Capacity]:
        """Return a worker for each CPU."""
        prefix = self._prefix if self._submitted else None
        workers, statuses = await _call_in_thread(partial(self._connected.poll, prefix))
        for key, status in statuses.items():
            if key in self._submitted:
                self._submitted[key].report(status)
            else:  # The task's process has died without removing its status.
                in_thread(partial(self._connected.drop_status, key))
        for submitted in self._submitted.values():
            if any(worker.has(submitted.task.labels) for worker in workers.values()):
                submitted.orphan_polls = 0
            else:
                submitted.orphan_polls += 1
            if submitted.orphan_polls >= _ORPHAN_POLLS and not submitted.is_lost.done():
                submitted.is_lost.set_result(None)
        return workers

    async def request(self, slots: Mapping[Labels, int]) -> None:
        """Keep an empty task pending for each slot."""
        if slots or self._connected.placeholders:
            await _call_in_thread(partial(self._connected.request, slots))

    async def put(self, value: Packed) -> Any:
        """Put a value in the object store. If that fails, it is sent with each task."""
        try:
            return await asyncio.wrap_future(in_thread(partial(self._connected.put, value)))
        except Exception:  # noqa: BLE001  # If the cause lasts, the task will report it.
            return value

    async def run(self, task: Task, report: Callable[[Status], None]) -> Outcome:
        """Run a batch where Ray chooses, or at `task.worker`."""
        from ray import exceptions  # noqa: PLC0415  # Ray is slow to import.

        key = f"{self._prefix}{next(self._numbers)}"
        submitted = _Submitted(task, report)
        self._submitted[key] = submitted
        try:
            return await self._outcome(key, submitted)
        except exceptions.RayTaskError as error:
            if isinstance(error.cause, exceptions.ObjectLostError):
                raise NotStarted("its input was lost with a node") from error
            raise error.cause from None
        except (
            ConnectionError,
            exceptions.LocalRayletDiedError,
            exceptions.NodeDiedError,
            exceptions.ObjectLostError,
            exceptions.OutOfMemoryError,
            exceptions.RayActorError,
            exceptions.WorkerCrashedError,
        ) as error:
            if task.worker is not None and self._ray is not None:
                self._ray.actors.pop(task.worker, None)
            raise WorkerDied(f"{type(error).__name__}: {error}") from error
        finally:
            del self._submitted[key]

    async def _outcome(self, key: str, submitted: _Submitted) -> Outcome:
        """Submit a task and wait for its outcome. If the wait ends early, the task is cancelled."""
        submission = self._connected.submit(key, submitted.task)
        try:
            call = submission.result() if submission.done() else await _shielded(submission)
            result = _shielded(call.result)
            both: list[asyncio.Future[Any]] = [result, submitted.is_lost]
            await asyncio.wait(both, return_when=asyncio.FIRST_COMPLETED)
            if not result.done():
                raise WorkerDied("the last node with its resources has left")
            return result.result()
        finally:
            submission.add_done_callback(_cancel_unfinished)

    async def close(self) -> None:
        """Disconnect, unless the program or another coordinator uses the connection."""
        connected, self._ray = self._ray, None
        if connected is not None:
            with suppress(TimeoutError):  # The head node may be unreachable.
                await _call_in_thread(connected.close)


class _Ray:
    """The calls of Ray. They block, except for `submit`."""

    def __init__(self, user: object, address: str) -> None:
        import ray  # noqa: PLC0415  # Ray is slow to import.

        from holon_actors.distributed.backends import ray_connection, ray_task  # noqa: PLC0415

        ray_connection.acquire(user, address)
        self._ray: Any = ray
        self._release = partial(ray_connection.release, user)
        self._check_connected = ray_connection.check_connected
        self._is_client = ray_connection.is_client()
        self._read_statuses = ray_task.read_statuses
        self._drop_status = ray_task.drop_status
        self._in_flight = ray_task.IN_FLIGHT
        self._task = ray.remote(ray_task.run_task)
        self._placeholder = ray.remote(ray_task.placeholder)
        self._keyed = ray.remote(ray_task.KeyedWorker)
        # The `KeyedWorker` of each worker. Ray stops an actor when nothing refers to it.
        self.actors: dict[str, Any] = {}
        self.placeholders: dict[Labels, list[Any]] = {}

    def poll(self, prefix: str | None) -> tuple[dict[str, Capacity], dict[str, Status]]:
        """Return the workers, and the statuses of the tasks whose keys start with `prefix`."""
        self._check_connected()
        workers: dict[str, Capacity] = {}
        for node in self._ray.nodes():
            if node["Alive"]:
                workers.update(_cpus(node))
        if prefix is None:
            return workers, {}
        return workers, self._read_statuses(prefix)

    def drop_status(self, key: str) -> None:
        self._check_connected()
        self._drop_status(key)

    def request(self, slots: Mapping[Labels, int]) -> None:
        self._check_connected()
        for labels in self.placeholders.keys() | slots.keys():
            pending = self.placeholders.pop(labels, [])
            if pending:  # Drop the placeholders that have run meanwhile.
                _, pending = self._ray.wait(pending, num_returns=len(pending), timeout=0)
            while len(pending) > slots.get(labels, 0):
                self._ray.cancel(pending.pop())
            options = self._placeholder.options(name="holon-backlog", **_options(labels))
            pending += [options.remote() for _ in range(slots.get(labels, 0) - len(pending))]
            if pending:
                self.placeholders[labels] = pending

    def put(self, value: Packed) -> Any:
        self._check_connected()
        return self._ray.put(value)

    def submit(self, key: str, task: Task) -> Future[_Call]:
        if self._is_client:  # With Ray Client, submitting waits for the server.
            return in_thread(partial(self._submit, key, task))
        submission: Future[_Call] = Future()
        submission.set_result(self._submit(key, task))
        return submission

    def _submit(self, key: str, task: Task) -> _Call:
        from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy  # noqa: PLC0415

        try:
            self._check_connected()
        except ConnectionError as error:
            raise NotStarted(str(error)) from error
        options = _options(task.labels)
        if task.worker is not None:
            node = task.worker.partition("/")[0]
            options["scheduling_strategy"] = NodeAffinitySchedulingStrategy(node, soft=True)
        arguments = key, task.batch, *task.values
        # A batch with labels never runs in an actor, which would keep their resources while idle.
        if task.worker is None or task.labels:
            reference = self._task.options(name=task.batch.flow, **options).remote(*arguments)
            cancel = partial(self._if_connected, self._ray.cancel, reference)
        else:
            actor = self._actor_of(task.worker, options["scheduling_strategy"])
            reference = actor.run.remote(*arguments)
            cancel = partial(self._if_connected, actor.cancel.remote, key)
        self._in_flight[key] = reference
        result = reference.future()
        result.add_done_callback(lambda _: self._in_flight.pop(key))
        return _Call(result, cancel)

    def _actor_of(self, worker: str, strategy: object) -> Any:
        """Return the `KeyedWorker` actor of a worker, which is started at first use."""
        if worker not in self.actors:
            self.actors[worker] = self._keyed.options(
                num_cpus=0, max_concurrency=_KEYED_THREADS, scheduling_strategy=strategy
            ).remote()
        return self.actors[worker]

    def _if_connected(self, call: Callable[[Any], object], argument: Any) -> None:
        self._check_connected()
        call(argument)

    def close(self) -> None:
        try:
            with suppress(ConnectionError):
                self.request({})
                while self.actors:
                    _, actor = self.actors.popitem()
                    self._ray.kill(actor)
        finally:
            self._release()


def _cpus(node: Mapping[str, Any]) -> Iterator[tuple[str, Capacity]]:
    """Yield a worker for each CPU of a node. A resource with amount N goes to the first N CPUs."""
    amounts = {}
    for name, amount in node["Resources"].items():
        if name not in _NO_LABELS and not name.startswith("node:"):
            label = "gpu" if name == "GPU" else name
            amounts[label] = amount
    for number in range(int(node["Resources"].get("CPU", 0))):
        resources = {label: 1 for label, amount in amounts.items() if amount >= number + 1}
        yield f"{node['NodeID']}/{number}", Capacity(1, resources)


def _options(labels: Labels) -> dict[str, Any]:
    return {
        "num_cpus": 1,
        "num_gpus": int("gpu" in labels),
        "resources": dict.fromkeys(labels - {"gpu"}, 1),
        "max_retries": 0,
    }


async def _call_in_thread[T](call: Callable[[], T]) -> T:
    return await reply_of(asyncio.wrap_future(in_thread(call)))


def _shielded[T](future: Future[T]) -> asyncio.Future[T]:
    """Wrap a future of Ray so that cancelling leaves it alone: Ray Client sets its result later."""
    wrapped = asyncio.wrap_future(future)
    wrapped.add_done_callback(retrieve_exception)
    shielded = quiet_shield(wrapped)
    shielded.add_done_callback(retrieve_exception)
    return shielded


def _cancel_unfinished(submission: Future[_Call]) -> None:
    if submission.exception() is not None:
        return
    call = submission.result()
    if not call.result.done():
        in_thread(call.cancel)
