"""The open resources of an engine, of a worker process or of a direct call.

Each is opened once, however many threads and tasks ask for it, and closed where it was opened: an
async resource in a task of its own, a sync one in the thread that asked or, for an engine, in a
thread of its own, so that loading it does not block the event loop. A failure to open is not
remembered: those who wait get the error, and the next call retries.

Each instance has a *keeper*, which opens it, holds it and closes it in the right place.

An *override* is a value that a test uses in place of a resource. A *direct call* is a call of a
flow without an engine.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Coroutine, Hashable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from contextvars import ContextVar, copy_context
from typing import TYPE_CHECKING, Any

from holon_actors.flows.calling.engine_hooks import hidden_loop
from holon_actors.flows.errors import ResourceError, add_note
from holon_actors.flows.injection.opening import Instance
from holon_actors.flows.resources import OVERRIDES, Override, Resource
from holon_actors.flows.running import current_execution
from holon_actors.util.flow_warnings import warn_once
from holon_actors.util.forks import register_at_fork
from holon_actors.util.free_threading import start_without_context

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop, Task


# Closing waits this long for a thread that is still opening its resource.
_OPENING_S = 3.0

_INHERITED_WARNING = (
    "a forked process uses the resource %r, which its parent has opened. That is unsafe for a"
    ' connection: give it scope="call", or use isolation="process" in place of the fork'
)

# The resources of the worker process or of the direct call that runs in this context.
outside_engines: ContextVar[ResourceSet | None] = ContextVar("holon_resources", default=None)


def current_resources() -> ResourceSet | None:
    """Return the resources of the running code, or None if it has to open its own."""
    execution = current_execution.get()
    if execution is not None:
        of_engine: ResourceSet = execution.host.resources
        return of_engine
    resources = outside_engines.get()
    return None if resources is None or resources.is_closed else resources


def _after_fork() -> None:
    """Adapt the resources of a flow that has forked, in the new process."""
    resources = current_resources()
    if resources is not None:
        resources.leave_parent()


register_at_fork(after_in_child=_after_fork)


def override_of(resource: Resource[Any]) -> Override | None:
    """Return the override that is in force for a resource, or None."""
    return next(
        (override for override in reversed(OVERRIDES) if override.resource == resource), None
    )


class ResourceSet:
    """The instances of resources with the scope "engine". Any thread may use it.

    Args:
        loop: the event loop for async resources. By default it is that of the first async caller;
            for a sync caller the set runs one in a thread.
        threads: open each sync resource in a thread of its own.
        drive: runs a coroutine on the loop that async resources belong to, for a sync caller in a
            process whose loop runs only when needed.
    """

    def __init__(
        self,
        loop: AbstractEventLoop | None = None,
        *,
        threads: bool = False,
        drive: Callable[[Coroutine[Any, Any, Any]], Any] | None = None,
    ) -> None:
        self._loop = loop
        self._threads = threads
        self._drive = drive
        # Resources open in this context, so that none of them keeps the context of its first
        # caller.
        self._context = copy_context()
        self._lock = threading.Lock()
        # A keeper comes after those of the resources that it needs, so they close in reverse order.
        self._keepers: dict[Hashable, _Keeper] = {}
        # After a fork, these are the parent's keepers. Only the parent closes them.
        self._inherited: dict[Hashable, _Keeper] = {}
        self._loop_thread: threading.Thread | None = None
        # The number of `close` calls that it takes to close the resources: see `retain`.
        self._users = 1
        self.is_closed = False
        # True once a call has opened its resources, even if they all have the scope "call".
        self.was_used = False

    def __len__(self) -> int:
        return len(self._keepers)

    def leave_parent(self) -> None:
        """Go on in a forked process, which lacks the parent's threads and event loop. It inherits
        the open instances, as it does global variables, and opens all others itself.
        """
        self._lock = threading.Lock()
        self._inherited |= self._keepers
        self._keepers = {}
        self._loop = None
        self._loop_thread = None
        self._drive = None

    # --- opening ---

    def get(self, resource: Resource[Any], flow: str) -> Any:
        """Return the instance, and block until it is open. Raises `ResourceError`."""
        if OVERRIDES and (override := override_of(resource)) is not None:
            return override.value_for(flow)
        keeper = self._keepers.get(_key_of(resource)) or self._find_inherited(resource)
        if keeper is not None and keeper.is_open:
            return keeper.value
        if resource.is_async:
            running = _running_loop()
            if running is None and self._drive is not None:
                return self._drive(self.get_async(resource, flow))
            if running is not None and (running is self._loop or self._drive is not None):
                reason = "it is async, and a sync function cannot wait for it on the event loop"
                raise ResourceError(
                    flow, resource.name, f"{reason}: let the calling flow need it too"
                )
        arguments = {
            name: self.get(dependency, flow) for name, dependency in resource.needs.items()
        }
        keeper = self._keeper_of(Instance(resource, arguments, flow), flow, None)
        keeper.opened.result()
        return keeper.value_for(flow)

    async def get_async(self, resource: Resource[Any], flow: str) -> Any:
        """Return the instance once it is open. Raises `ResourceError`."""
        if OVERRIDES and (override := override_of(resource)) is not None:
            return override.value_for(flow)
        keeper = self._keepers.get(_key_of(resource)) or self._find_inherited(resource)
        if keeper is not None and keeper.is_open:
            return keeper.value
        arguments = {
            name: await self.get_async(dependency, flow)
            for name, dependency in resource.needs.items()
        }
        keeper = self._keeper_of(Instance(resource, arguments, flow), flow, _running_loop())
        await _wait_for(keeper.opened)
        return keeper.value_for(flow)

    def _find_inherited(self, resource: Resource[Any]) -> _Keeper | None:
        """Return the parent's keeper of a resource, if any. Warns if the resource has a cleanup."""
        keeper = self._inherited.get(_key_of(resource))
        if keeper is not None and keeper.is_open and resource.yields:
            warn_once(_INHERITED_WARNING, resource.name)
        return keeper

    def open_all(self, needed: Iterable[Resource[Any]], flow: str) -> None:
        """Open those of these resources, and of the ones that they need, that outlast a call."""
        for dependency in _lasting(needed):
            self.get(dependency, flow)

    async def open_all_async(self, needed: Iterable[Resource[Any]], flow: str) -> None:
        """Like `open_all`."""
        for dependency in _lasting(needed):
            await self.get_async(dependency, flow)

    def _keeper_of(self, instance: Instance, flow: str, loop: AbstractEventLoop | None) -> _Keeper:
        """Return the keeper of a resource. The first caller starts to open it."""
        key = _key_of(instance.resource)
        with self._lock:
            if self.is_closed:
                raise ResourceError(flow, instance.resource.name, "its engine has shut down")
            keeper = self._keepers.get(key)
            if keeper is not None and not keeper.has_failed:
                return keeper
            if instance.resource.is_async:
                # A forked process may call `asyncio.run` for each of its tasks.
                if self._loop is None or self._loop.is_closed():
                    self._loop = loop or self._start_loop()
                keeper = _TaskKeeper(instance, self._loop)
            else:
                keeper = _ThreadKeeper(instance) if self._threads else _Keeper(instance)
            self._keepers.pop(key, None)
            self._keepers[key] = keeper
        self._context.copy().run(keeper.start)
        return keeper

    def _start_loop(self) -> AbstractEventLoop:
        from holon_actors.util.loops.green_threads import new_event_loop  # noqa: PLC0415  # loads asyncio

        loop = new_event_loop()

        def run() -> None:
            loop.run_forever()
            loop.close()

        self._loop_thread = threading.Thread(target=run, name="holon-resources", daemon=True)
        start_without_context(self._loop_thread.start)
        return loop

    # --- closing ---

    def retain(self) -> ResourceSet:
        """Add a user, who has to call `close` too: the last call closes the resources."""
        with self._lock:
            self._users += 1
        return self

    def close(self) -> None:
        """Close all resources, in reverse order. Raises the first `ResourceError` at the end."""
        if self._drive is not None and self._loop is not None:
            self._drive(self.close_async())
            return
        keepers = self._last_user_leaves()
        for keeper in keepers:
            keeper.stop()
            if not keeper.runs_on(_running_loop()):
                keeper.closed.result()
        self._finish(keepers)

    async def close_async(self) -> None:
        """Like `close`."""
        import asyncio  # noqa: PLC0415

        keepers = self._last_user_leaves()
        try:
            for keeper in keepers:
                keeper.stop()
                limit_s = None if keeper.opened.done() else _OPENING_S
                with suppress(TimeoutError):
                    async with asyncio.timeout(limit_s):
                        await _wait_for(keeper.closed)
        except asyncio.CancelledError:
            for keeper in keepers:
                keeper.stop()
            raise
        self._finish(keepers)

    def list_open(self) -> list[Resource[Any]]:
        """Return the resources that are open, or are being opened. Any thread may call this."""
        with self._lock:
            return [key for key in self._keepers if isinstance(key, Resource)]

    def close_only(self, resources: Collection[Resource[Any]]) -> list[BaseException]:
        """Close these resources, which no call may be using, and return the errors of closing.

        It blocks, so do not call it on the event loop. A later call opens a resource again.
        """
        with self._lock:
            keys = [key for key in reversed(self._keepers) if key in resources]
            keepers = [self._keepers.pop(key) for key in keys]
        for keeper in keepers:
            keeper.stop()
            with suppress(TimeoutError):
                keeper.closed.result(None if keeper.opened.done() else _OPENING_S)
        return [keeper.close_error for keeper in keepers if keeper.close_error is not None]

    def _last_user_leaves(self) -> list[_Keeper]:
        """Return what to close, in order: nothing while there are other users."""
        with self._lock:
            self._users -= 1
            if self._users > 0:
                return []
            self.is_closed = True
            keepers = self._keepers
            self._keepers = {}
        return list(reversed(keepers.values()))

    def _finish(self, keepers: list[_Keeper]) -> None:
        """Stop the set's own event loop, if it has one, and raise the first error of closing."""
        if keepers and self._loop_thread is not None and self._loop is not None:
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._loop_thread.join()
        errors = [keeper.close_error for keeper in keepers if keeper.close_error is not None]
        for other in errors[1:]:
            add_note(errors[0], f"also: {other}")
        if errors:
            raise errors[0]


def _lasting(needed: Iterable[Resource[Any]]) -> Iterator[Resource[Any]]:
    """Yield the resources with the scope "engine" among these, and among those that they need."""
    for dependency in needed:
        if dependency.scope == "engine":
            yield dependency
        elif override_of(dependency) is None:
            yield from _lasting(dependency.needs.values())


def _key_of(resource: Resource[Any]) -> Hashable:
    """Return the key under which a resource's instance is kept. If the resource depends on an
    overridden one, the key includes that override, so that it gets a separate instance.
    """
    tokens = tuple(_overrides_below(resource)) if OVERRIDES else ()
    return (resource, tokens) if tokens else resource


def _overrides_below(resource: Resource[Any]) -> Iterator[Hashable]:
    for dependency in resource.needs.values():
        override = override_of(dependency)
        if override is None:
            yield from _overrides_below(dependency)
        else:
            yield override.token


def _running_loop() -> AbstractEventLoop | None:
    """Return the running event loop, even if a simulation has hidden it, or None."""
    import asyncio  # noqa: PLC0415

    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        hidden: AbstractEventLoop | None = hidden_loop.get()
        return hidden


async def _wait_for(future: Future[None]) -> None:
    if not future.done():
        import asyncio  # noqa: PLC0415

        await asyncio.wrap_future(future)


class _Keeper:
    """Holds one instance while it is open. This class opens and closes it in the calling thread."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self.opened: Future[None] = Future()  # It is also done after a failure to open.
        self.closed: Future[None] = Future()
        for future in (self.opened, self.closed):
            # A running future cannot be cancelled by one of its waiters.
            future.set_running_or_notify_cancel()
        self.is_open = False
        self.value: Any = None
        self._open_error: BaseException | None = None
        self.close_error: BaseException | None = None

    @property
    def has_failed(self) -> bool:
        return self._open_error is not None

    def value_for(self, flow: str) -> Any:
        """Return the instance, or raise why it could not be opened, in the name of `flow`."""
        error = self._open_error
        if isinstance(error, ResourceError):
            raise ResourceError(flow, error.resource, error.reason) from error.__cause__
        if error is not None:
            raise error
        return self.value

    def runs_on(self, loop: AbstractEventLoop | None) -> bool:
        """Return whether closing needs this event loop."""
        return False

    def start(self) -> None:
        self._open()

    def stop(self) -> None:
        """Start to close the instance. `closed` is done when that is over."""
        self.opened.result()
        if not self.closed.done():
            self._close()

    def _open(self) -> None:
        # Opening and closing share one context, because a generator may reset a variable that it
        # has set.
        self._context = copy_context()
        try:
            self.value = self._context.run(self._instance.__enter__)
        except BaseException as error:  # noqa: BLE001  # `value_for` raises it.
            self._on_opened(error)
        else:
            self._on_opened(None)

    def _close(self) -> None:
        try:
            self._context.run(self._instance.__exit__, None, None, None)
        except BaseException as error:  # noqa: BLE001  # `_finish` raises it.
            self.close_error = error
        self.closed.set_result(None)

    def _on_opened(self, error: BaseException | None) -> None:
        self._open_error = error
        self.is_open = error is None
        if error is not None:
            self.closed.set_result(None)
        self.opened.set_result(None)


class _ThreadKeeper(_Keeper):
    """Opens and closes a sync resource in a thread of its own."""

    def __init__(self, instance: Instance) -> None:
        super().__init__(instance)
        self._stopping = threading.Event()

    def start(self) -> None:
        name = f"holon-resource-{self._instance.resource.name}"
        run = copy_context().run
        threading.Thread(target=run, args=(self._keep,), name=name, daemon=True).start()

    def stop(self) -> None:
        self._stopping.set()

    def _keep(self) -> None:
        self._open()
        if self.is_open:
            self._stopping.wait()
            self._close()


class _TaskKeeper(_Keeper):
    """Opens and closes an async resource in a task of its own, as task groups and cancel scopes in
    its generator require.
    """

    def __init__(self, instance: Instance, loop: AbstractEventLoop) -> None:
        super().__init__(instance)
        self._loop = loop
        self._task: Task[None] | None = None
        self._is_stopping = False

    def runs_on(self, loop: AbstractEventLoop | None) -> bool:
        return loop is self._loop

    def start(self) -> None:
        self._call_on_loop(self._start)

    def stop(self) -> None:
        self._call_on_loop(self._stop)

    def _call_on_loop(self, function: Callable[[], None]) -> None:
        if _running_loop() is self._loop:
            function()
        elif not self.closed.done():
            self._loop.call_soon_threadsafe(function)

    def _start(self) -> None:
        if self._is_stopping:
            self._on_ended()
        else:
            self._task = self._loop.create_task(self._keep())
            self._task.add_done_callback(self._on_ended)

    def _stop(self) -> None:
        if not self._is_stopping and self._task is not None:
            self._task.cancel()
        self._is_stopping = True

    async def _keep(self) -> None:
        """Open the resource, wait until this task is cancelled, and then close the resource."""
        import asyncio  # noqa: PLC0415

        try:
            self.value = await self._instance.__aenter__()
        except Exception as error:  # noqa: BLE001  # `value_for` raises it.
            self._on_opened(error)
            return
        self._on_opened(None)
        cancelled: BaseException | None = None
        try:
            if not self._is_stopping:
                await self._loop.create_future()
        except asyncio.CancelledError as error:
            assert self._task is not None
            if self._is_stopping:
                self._task.uncancel()
            else:
                # A task group of the resource has cancelled the task, or the event loop is ending.
                cancelled = error
        self._is_stopping = True
        self.is_open = False
        try:
            await self._instance.__aexit__(None, cancelled, None)
        except Exception as error:  # noqa: BLE001  # `_finish` raises it.
            self.close_error = error

    def _on_ended(self, _task: object = None) -> None:
        """Wake all who wait. Later callers open the resource again."""
        self._open_error = self._open_error or ResourceError(
            "", self._instance.resource.name, "it was closed while the flow waited for it"
        )
        for future in (self.opened, self.closed):
            if not future.done():
                future.set_result(None)
