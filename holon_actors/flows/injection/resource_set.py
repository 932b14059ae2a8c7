"""The open resources of an engine, of a worker process or of a direct call.

Each is opened once, however many threads and tasks ask for it, and closed where it was opened: an
async resource in a task of its own, a sync one in the thread that asked or, for an engine, in a
thread of its own, so that loading it does not block the event loop. A failure to open is not
remembered: those who wait get the error, and the next call retries.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Coroutine, Hashable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from contextvars import ContextVar, copy_context
from typing import TYPE_CHECKING, Any

from holon_actors.flows.calling.engine_hooks import hidden_loop
from holon_actors.flows.errors import ResourceError, add_note
from holon_actors.flows.injection.opening import Instance
from holon_actors.flows.resources import OVERRIDES, Override, Resource
from holon_actors.flows.running import current_execution

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop, Task


_OPENING_S = 3.0  # for which closing waits for a thread that is still opening its resource

# Of the worker process or the direct call that runs in this context.
outside_engines: ContextVar[ResourceSet | None] = ContextVar("holon_resources", default=None)


def current_resources() -> ResourceSet | None:
    """Return the resources of the running code, or None if it has to open its own."""
    execution = current_execution.get()
    if execution is not None:
        found: ResourceSet = execution.host.resources
        return found
    own = outside_engines.get()
    return None if own is None or own.is_closed else own


def override_of(wanted: Resource[Any]) -> Override | None:
    """Return the override that is in force for a resource, or None."""
    return next((each for each in reversed(OVERRIDES) if each.resource == wanted), None)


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
        self._context = copy_context()  # so that no caller's context stays in a resource
        self._lock = threading.Lock()
        self._keepers: dict[Hashable, _Keeper] = {}  # each after those that it needs
        self._loop_thread: threading.Thread | None = None
        self._users = 1
        self.is_closed = False
        self.was_used = False  # also by a resource of scope "call"

    def __len__(self) -> int:
        return len(self._keepers)

    # --- opening ---

    def get(self, wanted: Resource[Any], flow: str) -> Any:
        """Return the instance, and block until it is open. Raises `ResourceError`."""
        if OVERRIDES and (override := override_of(wanted)) is not None:
            return override.value_for(flow)
        keeper = self._keepers.get(_key_of(wanted))
        if keeper is not None and keeper.is_open:
            return keeper.value
        if wanted.is_async:
            running = _running_loop()
            if running is None and self._drive is not None:
                return self._drive(self.get_async(wanted, flow))
            if running is not None and (running is self._loop or self._drive is not None):
                reason = "it is async, and a sync function cannot wait for it on the event loop"
                raise ResourceError(
                    flow, wanted.name, f"{reason}: let the calling flow need it too"
                )
        arguments = {name: self.get(each, flow) for name, each in wanted.needs.items()}
        keeper = self._keeper_of(Instance(wanted, arguments, flow), flow, None)
        keeper.opened.result()
        return keeper.value_for(flow)

    async def get_async(self, wanted: Resource[Any], flow: str) -> Any:
        """Return the instance once it is open. Raises `ResourceError`."""
        if OVERRIDES and (override := override_of(wanted)) is not None:
            return override.value_for(flow)
        keeper = self._keepers.get(_key_of(wanted))
        if keeper is not None and keeper.is_open:
            return keeper.value
        arguments = {name: await self.get_async(each, flow) for name, each in wanted.needs.items()}
        keeper = self._keeper_of(Instance(wanted, arguments, flow), flow, _running_loop())
        await _wait_for(keeper.opened)
        return keeper.value_for(flow)

    def open_all(self, needed: Iterable[Resource[Any]], flow: str) -> None:
        """Open those of these resources, and of the ones that they need, that outlast a call."""
        for each in _lasting(needed):
            self.get(each, flow)

    async def open_all_async(self, needed: Iterable[Resource[Any]], flow: str) -> None:
        """Like `open_all`."""
        for each in _lasting(needed):
            await self.get_async(each, flow)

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
                self._loop = self._loop or loop or self._start_loop()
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
        self._loop_thread.start()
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
                with suppress(TimeoutError):
                    async with asyncio.timeout(None if keeper.opened.done() else _OPENING_S):
                        await _wait_for(keeper.closed)
        except asyncio.CancelledError:
            for keeper in keepers:
                keeper.stop()
            raise
        self._finish(keepers)

    def _last_user_leaves(self) -> list[_Keeper]:
        """Return what to close, in order: nothing while there are other users."""
        with self._lock:
            self._users -= 1
            if self._users > 0:
                return []
            self.is_closed = True
            keepers, self._keepers = self._keepers, {}
        return list(reversed(keepers.values()))

    def _finish(self, keepers: list[_Keeper]) -> None:
        if keepers and self._loop_thread is not None and self._loop is not None:
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._loop_thread.join()
        errors = [each.close_error for each in keepers if each.close_error is not None]
        for other in errors[1:]:
            add_note(errors[0], f"also: {other}")
        if errors:
            raise errors[0]


def _lasting(needed: Iterable[Resource[Any]]) -> Iterator[Resource[Any]]:
    for each in needed:
        if each.scope == "engine":
            yield each
        elif override_of(each) is None:
            yield from _lasting(each.needs.values())


def _key_of(wanted: Resource[Any]) -> Hashable:
    """Return the key of an instance. One that is built on an override is another instance."""
    tokens = tuple(_overrides_below(wanted)) if OVERRIDES else ()
    return (wanted, tokens) if tokens else wanted


def _overrides_below(wanted: Resource[Any]) -> Iterator[Hashable]:
    for each in wanted.needs.values():
        override = override_of(each)
        yield from _overrides_below(each) if override is None else (override.token,)


def _running_loop() -> AbstractEventLoop | None:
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
        self.opened: Future[None] = Future()  # also after a failure
        self.closed: Future[None] = Future()
        for future in (self.opened, self.closed):
            future.set_running_or_notify_cancel()  # so that no waiter can cancel it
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
        self._context = copy_context()  # a generator may reset a variable that it has set
        try:
            self.value = self._context.run(self._instance.__enter__)
        except BaseException as error:  # noqa: BLE001  # raised by `value_for`
            self._on_opened(error)
        else:
            self._on_opened(None)

    def _close(self) -> None:
        try:
            self._context.run(self._instance.__exit__, None, None, None)
        except BaseException as error:  # noqa: BLE001  # raised when all are closed
            self.close_error = error
        self.closed.set_result(None)

    def _on_opened(self, error: BaseException | None) -> None:
        self._open_error, self.is_open = error, error is None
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
        import asyncio  # noqa: PLC0415

        try:
            self.value = await self._instance.__aenter__()
        except Exception as error:  # noqa: BLE001  # raised by `value_for`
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
            else:  # by a task group of the resource, or as the loop ends
                cancelled = error
        self._is_stopping, self.is_open = True, False
        try:
            await self._instance.__aexit__(None, cancelled, None)
        except Exception as error:  # noqa: BLE001  # raised when all are closed
            self.close_error = error

    def _on_ended(self, _task: object = None) -> None:
        """Wake all who wait. Later callers open the resource again."""
        self._open_error = self._open_error or ResourceError(
            "", self._instance.resource.name, "it was closed while the flow waited for it"
        )
        for future in (self.opened, self.closed):
            if not future.done():
                future.set_result(None)
