"""The task of a cluster that runs one batch. This module is imported by the cluster's workers.

Each of their processes has one engine, on an event loop in a thread of its own, for all batches
that it gets. So flows run there as they do on a `Worker`.

A process has one version of a module at a time. For another version it closes its engine and
unloads the modules. If other batches are still using them, the batch runs in a spare process.

A new run of a program must not get the resources that its modules have opened for an earlier run,
as a model's file may have changed. So they are closed in the same way.

A *batch* is a range of a job's tasks. It comes with its *code*: the pickled flow and the source of
the modules that the flow needs. A *spare process* is a child process, see `spare_processes`.
"""

import asyncio
import atexit
import gc
import logging
import math
import sys
import time
from collections import OrderedDict, deque
from collections.abc import Callable
from concurrent.futures import Future, wait
from dataclasses import dataclass, replace
from functools import cache
from threading import Event, Lock, Thread

from holon_actors.distributed.backends.cluster import Outcome, Status
from holon_actors.distributed.backends.flow_code import (
    LoadedFlow,
    load_flow,
    note_served_program,
    program_of,
    sources_in,
)
from holon_actors.distributed.backends.installed_modules import InstalledModules
from holon_actors.distributed.backends.resource_tokens import is_sent_by_value
from holon_actors.distributed.backends.resource_versions import (
    ResourceVersions,
    Version,
    with_dependencies,
)
from holon_actors.distributed.backends.spare_processes import SpareProcesses
from holon_actors.distributed.messages import BatchDone, RunBatch, TasksReturned
from holon_actors.distributed.packed import Packed, Pickled
from holon_actors.distributed.reports import LogLine
from holon_actors.distributed.worker.batch_runner import BatchReply, BatchRunner
from holon_actors.distributed.worker.task_log import LogCapture, TaskLog
from holon_actors.runtime import Engine
from holon_actors.serving import Catalog, FlowServer
from holon_actors.serving.lifecycle import flow_server
from holon_actors.util.free_threading import start_without_context

# Called in the task's thread while a batch runs. Returns False to cancel the batch.
Watch = Callable[[Status], bool]

WATCH_S = 0.2  # The pause between two calls of a `Watch`.
_CONCURRENCY = 10_000  # No real limit: the cluster decides how many batches come at a time.
_CLOSE_S = 30.0
_FLOWS_MAX = 64  # This many flows stay loaded.
_ENGINES_MAX = 4  # Programs in different directories each need an engine.
_PROGRAMS_MAX = 1_000  # This many programs are remembered. Any other counts as new.
_LINES_MAX = 500  # A `Status` has at most this many lines of the log.
# For this long after a flow was unloaded, its batches run in a spare process instead of unloading
# the flows that replaced it.
_REPLACED_S = 30.0

# Keeps two threads from each creating a `_Host`.
_starting = Lock()

_log = logging.getLogger("holon_actors.resources")


def run_batch(
    batch: RunBatch,
    code: Packed,
    others: Packed,
    *values: Packed,
    watch: Watch = lambda _: True,
    wake: Event | None = None,
) -> Outcome:
    """Run a batch, whose values come separately. Blocks until it is done.

    Another thread can set `wake` to have `watch` called at once.
    """
    pieces = [replace(piece, value=value) for piece, value in zip(batch.input, values, strict=True)]
    other_arguments = None if batch.others is None else others
    batch = replace(batch, input=pieces, others=other_arguments, version=None)
    # Ray's references are useless in a spare process.
    has_references = any(
        isinstance(value, Pickled) and value.references for value in (code, others, *values)
    )
    with _starting:
        host = _host()
    outcome = host.run(batch, code, watch, wake or Event(), must_load=has_references)
    if outcome is None:
        return host.spares.run(batch, code, watch)
    return outcome


def run_here(batch: RunBatch, code: Packed, watch: Watch) -> Outcome:
    """Run a batch in a process that runs no other one."""
    outcome = _host().run(batch, code, watch, Event(), must_load=True)
    assert outcome is not None
    return outcome


@cache
def _host() -> _Host:
    return _Host()


@dataclass(frozen=True, slots=True)
class _Served:
    loaded: LoadedFlow
    server: FlowServer
    resources: frozenset[Version]
    # These last as long as their module, whose flows may use them without declaring that.
    imported: frozenset[Version]


class _Host:
    """The engine and the flows of this process. It lives as long as the process."""

    def __init__(self) -> None:
        self.spares = SpareProcesses()
        self._loop = asyncio.new_event_loop()
        thread = Thread(target=self._loop.run_forever, name="holon-tasks", daemon=True)
        start_without_context(thread.start)
        self._engines: list[Engine] = []  # New flows use the last engine.
        self._engine_path: list[str] = []  # The `sys.path` of the last engine's processes.
        atexit.register(self._close)
        self._capture = LogCapture()
        self._capture.install()
        if not logging.root.handlers and logging.root.level == logging.WARNING:
            # Nothing has configured logging, so a job's log gets INFO, as with `holon worker`.
            logging.root.setLevel(logging.INFO)
        self._lock = Lock()
        self._modules = InstalledModules()
        self._flows: OrderedDict[bytes, _Served] = OrderedDict()  # The key is the flow's code.
        self._running: dict[object, _Served] = {}  # The flow of each running batch, by a token.
        self._programs: deque[str] = deque(maxlen=_PROGRAMS_MAX)
        self._versions = ResourceVersions()
        self._replaced: set[bytes] = set()  # The keys of the flows that were unloaded last.
        self._replaced_at = -math.inf

    def _close(self) -> None:
        """Close the resources of the flows, if the cluster lets this process exit in order."""
        self.spares.close()
        self._unload()

    def run(
        self, batch: RunBatch, code: Packed, watch: Watch, wake: Event, *, must_load: bool = False
    ) -> Outcome | None:
        """Run a batch. Returns None if this process cannot load its code now."""
        token = object()
        try:
            with self._lock:
                served = self._load(batch.flow, code, must_load=must_load)
                if served is None:
                    return None
                self._close_replaced_resources(served)
                if not self._engines:  # Closing the resources has stopped the flow's engine too.
                    served = self._serve(_key_of(code), batch.flow, served.loaded)
                self._running[token] = served
            return _Run(served, batch, self._loop, self._capture).outcome(watch, wake)
        finally:
            with self._lock:
                ended = self._running.pop(token, None)
                if ended is not None:
                    self._versions.note_used(ended.resources, time.monotonic())
                    # Batches that ran at once could not close each other's versions.
                    if not self._running and self._versions.has_too_many():
                        self._close_replaced_resources(ended)

    def _load(self, name: str, code: Packed, *, must_load: bool) -> _Served | None:
        """Return the flow, and load it first if necessary.

        Returns None if the flow needs other versions of modules, and the loaded versions have to
        stay. With `must_load`, they stay only if a batch is using them.
        """
        key = _key_of(code)
        if key in self._flows and not self._modules.is_outdated():
            self._flows.move_to_end(key)
            return self._flows[key]
        sources = sources_in(code)
        program = program_of(code)
        if program not in self._programs:
            if sources and self._has_imported_resources():
                if self._running:
                    return None
                self._unload()
            self._programs.append(program)
            note_served_program(program)
        if not self._modules.add(sources):
            # Two programs that take turns would otherwise open their resources for each batch.
            was_just_replaced = (
                key in self._replaced and time.monotonic() < self._replaced_at + _REPLACED_S
            )
            if self._running or (was_just_replaced and not must_load):
                return None
            self._replaced = set(self._flows)
            self._replaced_at = time.monotonic()
            self._unload()
            self._modules.clear(sources)
            self._modules.add(sources)
        return self._serve(key, name, load_flow(code))

    def _has_imported_resources(self) -> bool:
        """Return whether a resource that all programs would share may be open."""
        resources = [
            version.resource for served in self._flows.values() for version in served.imported
        ]
        for (
            engine
        ) in self._engines:  # A flow may call another, whose resources it does not declare.
            assert engine._engine_state is not None
            resources += engine._engine_state.workload.resources.list_open()
        return not all(map(is_sent_by_value, resources))

    def _serve(self, key: bytes, name: str, loaded: LoadedFlow) -> _Served:
        engine = self._engine()
        catalog = Catalog({name: loaded.flow})
        server = flow_server(catalog, engine, self._loop, keeps_keys=False, timeout=math.inf)
        versions = _resources_of(loaded, engine)
        sent = frozenset(version for version in versions if is_sent_by_value(version.resource))
        served = _Served(loaded, server, sent, versions - sent)
        self._flows[key] = served
        if len(self._flows) > _FLOWS_MAX:
            self._flows.popitem(last=False)
        return served

    def _close_replaced_resources(self, served: _Served) -> None:
        """Close the idle resources of which a flow has other versions."""
        busy: set[Version] = set()
        for running in self._running.values():
            busy |= running.resources
        replaced = self._versions.replaced_by(served.resources, busy, time.monotonic())
        in_this_process = {version for version in replaced if version.stage is None}
        if replaced != in_this_process and not self._running:
            # A child process closes its resources only when its engine stops.
            self._versions.note_closed(replaced)
            self._unload()
        elif in_this_process:
            self._versions.note_closed(in_this_process)
            self._close_resources(in_this_process)

    def _close_resources(self, versions: set[Version]) -> None:
        """Close resources, and drop their flows, whose code may hold large values too."""
        for key, served in list(self._flows.items()):
            if served.resources & versions:
                del self._flows[key]
        resources = {version.resource for version in versions}
        for engine in self._engines:
            assert engine._engine_state is not None
            for error in engine._engine_state.workload.resources.close_only(resources):
                _log.error("%s", error, exc_info=error)
        gc.collect()  # A model with reference cycles must be gone before the next one loads.

    def _engine(self) -> Engine:
        """Return an engine whose processes find the modules that were sent."""
        if not self._engines or self._engine_path != sys.path:
            if len(self._engines) >= _ENGINES_MAX and not self._running:
                self._unload()
            starting = asyncio.run_coroutine_threadsafe(_started_engine(), self._loop)
            self._engines.append(starting.result())
            self._engine_path = list(sys.path)
        return self._engines[-1]

    def _unload(self) -> None:
        """Drop the flows, with their resources and the processes of their stages."""
        self._flows.clear()
        self._versions.note_all_closed()
        shutdowns = [engine.shutdown(0.0) for engine in self._engines]
        self._engines.clear()
        futures = [asyncio.run_coroutine_threadsafe(shutdown, self._loop) for shutdown in shutdowns]
        wait(futures, _CLOSE_S)


def _key_of(code: Packed) -> bytes:
    return b"".join((code.content, *(code.buffers or ())))


def _resources_of(loaded: LoadedFlow, engine: Engine) -> frozenset[Version]:
    """Return the resources that a flow may open, in this process and in those of its stages."""
    versions = {Version(resource) for resource in with_dependencies(loaded.resources)}
    placement = engine._isolations.placement_of(loaded.flow, None)
    for stage, pool in placement.in_processes:
        for resource in with_dependencies(stage.resources):
            versions.add(Version(resource, stage.meta.name, pool))
    return frozenset(versions)


async def _started_engine() -> Engine:
    engine = Engine(max_concurrency=_CONCURRENCY, name="cluster")
    await engine.start()
    return engine


class _Run:
    """One batch. It runs on the event loop, while the task's thread waits in `outcome`."""

    def __init__(
        self, served: _Served, batch: RunBatch, loop: asyncio.AbstractEventLoop, capture: LogCapture
    ) -> None:
        self._loaded = served.loaded
        self._loop = loop
        self._log = TaskLog(capture)
        self._runner = BatchRunner(
            served.server, batch, loop.time, self._collect, self._log, may_pickle=True
        )
        self._replies: list[BatchReply] = []
        self._done: Future[None] = Future()
        self._lines_lock = Lock()
        self._lines: deque[LogLine] = deque(maxlen=_LINES_MAX)
        # The number of all lines so far, including those that `_lines` has dropped.
        self._logged = 0
        self._returned: TasksReturned | None = None

    def outcome(self, watch: Watch, wake: Event) -> Outcome:
        """Run the batch until it is done or cancelled."""
        self._done.add_done_callback(lambda _: wake.set())
        self._loop.call_soon_threadsafe(self._start)
        try:
            while True:
                wake.wait(WATCH_S)
                wake.clear()
                if self._done.done():
                    break
                if not watch(self._status(self._log.take(live=True))):
                    return Outcome([])
                self._loop.call_soon_threadsafe(self._give_back)
            self._done.result()
        finally:  # Ray cancels a task by raising an exception in this thread.
            if not self._done.done():
                self._loop.call_soon_threadsafe(self._runner.cancel)
        return Outcome(self._replies, self._status(self._log.take()))

    def _start(self) -> None:
        try:
            self._loaded.register_classes()
            self._runner.start()
        except Exception as error:  # noqa: BLE001  # Otherwise `outcome` would wait for ever.
            self._done.set_exception(error)

    def _give_back(self) -> None:
        """Give up the tasks that wait behind slow ones. The next `Status` reports them."""
        if not self._done.done():
            self._returned = self._runner.give_back() or self._returned

    def _collect(self, reply: BatchReply) -> None:
        """Keep a reply of the runner. Only a `BatchDone` without `took_s` is followed by more."""
        if isinstance(reply, BatchDone) and reply.log:
            self._status(reply.log)
            reply = replace(reply, log=None)
        self._replies.append(reply)
        if not isinstance(reply, BatchDone) or reply.took_s is not None:
            self._done.set_result(None)

    def _status(self, new_lines: list[LogLine] | None) -> Status:
        """Add lines to the log, and return the current status. Both threads call this."""
        with self._lines_lock:
            self._lines += new_lines or ()
            self._logged += len(new_lines or ())
            is_waiting = self._runner.nesting.waits > 0
            return Status(tuple(self._lines), self._logged, is_waiting, self._returned)
