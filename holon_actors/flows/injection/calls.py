"""Calls a function with the resources that it needs.

A resource with the scope "engine" comes from the current `ResourceSet`. One with the scope "call"
is opened before the call, and closed after it, or after the last item of a generator (see
`held_resources` for one that a function returns). A direct call has no engine, so it gets a
`ResourceSet` of its own, which closes when the call ends.

A *resource* is something that Holon opens for a function, such as a database connection. A
`ResourceSet` holds the open instances. An *override* is a value that a test uses in place of a
resource. A call is *stopped* once it was cancelled or has timed out (see `calling.stopping`).
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Generator, Iterator, Mapping
from contextlib import (
    AsyncExitStack,
    ExitStack,
    aclosing,
    asynccontextmanager,
    closing,
    contextmanager,
)
from inspect import isasyncgen, isgenerator
from typing import TYPE_CHECKING, Any

from holon_actors.flows.calling.engine_hooks import RunningFunction, running_function
from holon_actors.flows.calling.result_hook import UnsendableResult, result_converter
from holon_actors.flows.calling.stopping import is_stopped, raise_if_stopped
from holon_actors.flows.injection.held_resources import pass_to_stream
from holon_actors.flows.injection.opening import Instance
from holon_actors.flows.injection.resource_set import (
    ResourceSet,
    current_resources,
    outside_engines,
    override_of,
)
from holon_actors.flows.resources import OVERRIDES, Resource

if TYPE_CHECKING:
    from holon_actors.flows.calling.function_body import FunctionBody


Keywords = dict[str, Any]


class CallResources:
    """The resources of one call of a function.

    `shared` has those with the scope "engine", and `own` those with the scope "call" that are open.
    """

    __slots__ = ("_flow", "_own", "_shared")

    def __init__(self, shared: ResourceSet, flow: str, own: dict[Resource[Any], Any]) -> None:
        self._shared = shared
        self._flow = flow
        self._own = own

    def open(self, needed: dict[str, Resource[Any]], stack: ExitStack) -> Keywords:
        """Return the instances by parameter. `stack` closes those of the scope "call"."""
        values = {}
        for name, resource in needed.items():
            if resource.scope == "engine" or (OVERRIDES and override_of(resource)):
                values[name] = self._shared.get(resource, self._flow)
                continue
            if resource not in self._own:
                instance = Instance(resource, self.open(resource.needs, stack), self._flow)
                self._own[resource] = stack.enter_context(instance)
            values[name] = self._own[resource]
        return values

    def pass_to_stream(self, result: Any, stack: ExitStack | AsyncExitStack) -> Any:
        """Return a result. If it is a stream that holds a resource, it now closes `stack`."""
        return pass_to_stream(result, self._own, stack)

    async def open_async(self, needed: dict[str, Resource[Any]], stack: AsyncExitStack) -> Keywords:
        """Like `open`."""
        values = {}
        for name, resource in needed.items():
            if resource.scope == "engine" or (OVERRIDES and override_of(resource)):
                values[name] = await self._shared.get_async(resource, self._flow)
                continue
            if resource not in self._own:
                instance = Instance(
                    resource, await self.open_async(resource.needs, stack), self._flow
                )
                if resource.is_async:
                    self._own[resource] = await _enter_async(instance, stack)
                else:
                    self._own[resource] = stack.enter_context(instance)
            values[name] = self._own[resource]
        return values


async def _enter_async(instance: Instance, stack: AsyncExitStack) -> Any:
    from holon_actors.flows.injection.closing import Cleanup  # noqa: PLC0415  # loads asyncio

    value = await instance.__aenter__()
    stack.push_async_exit(lambda *error: Cleanup(instance.__aexit__(*error)))
    return value


def injecting(body: FunctionBody, flow: str, *, is_stage: bool) -> Callable[..., Any]:
    """Return the function of `body` as one that takes only its inputs. A resource that is passed by
    keyword is used instead of the declared one.
    """
    injector = _Injector(body, flow, is_stage=is_stage)
    if body.is_generator:
        generate = injector.generate_async if body.is_async_generator else injector.generate
        # The items may be read in another context than that of the call.
        return lambda *args, **kwargs: generate(current_resources(), args, kwargs)
    return injector.call_async if body.is_async else injector.call


class _Injector:
    """Calls one function with its resources. It has one method for each kind of function."""

    def __init__(self, body: FunctionBody, flow: str, *, is_stage: bool) -> None:
        # If True, the function does not start if its call is stopped while the resources open.
        self._is_stage = is_stage
        self._function = body.receiver_of_needs(flow)
        self._needs = body.needs
        self._flow = flow
        self._positional = body.parameters.positional
        # The inputs behind a resource's parameter have to be passed by name.
        self._by_position = body.contract.inputs_before_resources
        self._body = body
        self._closes = body.closes_resources

    def _bind(
        self, args: tuple[Any, ...], kwargs: Keywords
    ) -> tuple[tuple[Any, ...], Keywords, dict[str, Resource[Any]]]:
        """Return the arguments for the function, and the resources that are not among them."""
        first = self._by_position
        if first is not None and len(args) > first:
            named = dict(zip(self._positional[first:], args[first:], strict=False))
            if len(args) > len(self._positional) or named.keys() & kwargs.keys():
                raise TypeError(
                    f"{self._flow}() got too many positional arguments; pass a resource by keyword"
                )
            args = args[:first]
            kwargs = kwargs | named
        if kwargs.keys().isdisjoint(self._needs):
            return args, kwargs, self._needs
        return args, kwargs, {name: r for name, r in self._needs.items() if name not in kwargs}

    def _resources(self, shared: ResourceSet) -> CallResources:
        """Return the resources of a new call. They include what its engine has opened around it."""
        shared.was_used = True
        return CallResources(shared, self._flow, dict(_opened_by_engine()))

    def call(self, /, *args: Any, **kwargs: Any) -> Any:
        shared = current_resources()
        if shared is None:
            with _own_resources() as resource_set:
                return _keeping_open(resource_set, self.call(*args, **kwargs))
        args, kwargs, needed = self._bind(args, kwargs)
        # A call that begins after the stop is cleanup, and has to run.
        may_stop = self._is_stage and not is_stopped()
        # In the common case nothing has to be closed, which saves the time of an exit stack.
        if not self._closes:
            for name, resource in needed.items():
                kwargs[name] = shared.get(resource, self._flow)
            return self._started(args, kwargs, may_stop=may_stop)
        converter = result_converter.get() if self._is_stage else None
        try:
            with ExitStack() as stack:
                opened = self._resources(shared)
                resources = opened.open(needed, stack)
                result = self._started(args, kwargs | resources, may_stop=may_stop)
                if converter is not None:
                    result = converter.convert(self._body, result, resources.values())
                result = opened.pass_to_stream(result, stack)
        except UnsendableResult as unsendable:
            return unsendable.result
        if converter is None or _opened_by_engine():
            return result
        return converter.finish(result)

    def _started(self, args: tuple[Any, ...], kwargs: Keywords, *, may_stop: bool) -> Any:
        """Call the function, unless its thread was cancelled while the resources opened."""
        if may_stop:
            raise_if_stopped()
        return self._function(*args, **kwargs)

    async def call_async(self, /, *args: Any, **kwargs: Any) -> Any:
        shared = current_resources()
        if shared is None:
            async with _own_resources_async() as resource_set:
                return _keeping_open(resource_set, await self.call_async(*args, **kwargs))
        args, kwargs, needed = self._bind(args, kwargs)
        converter = result_converter.get() if self._closes and self._is_stage else None
        try:
            async with AsyncExitStack() as stack:
                opened = self._resources(shared)
                resources = await opened.open_async(needed, stack)
                result = await self._function(*args, **kwargs, **resources)
                if converter is not None:
                    result = await converter.convert_async(self._body, result, resources.values())
                result = opened.pass_to_stream(result, stack)
        except UnsendableResult as unsendable:
            return unsendable.result
        if converter is None or _opened_by_engine():
            return result
        return await converter.finish_async(result)

    def generate(
        self, shared: ResourceSet | None, args: tuple[Any, ...], kwargs: Keywords
    ) -> Generator[Any, Any, Any]:
        args, kwargs, needed = self._bind(args, kwargs)
        with ExitStack() as stack:
            if shared is None or shared.is_closed:
                shared = ResourceSet()
                stack.callback(shared.close)
            # A call that begins after the stop is cleanup, and has to run.
            may_stop = self._is_stage and not is_stopped()
            kwargs |= self._resources(shared).open(needed, stack)
            return (yield from self._started(args, kwargs, may_stop=may_stop))

    async def generate_async(
        self, shared: ResourceSet | None, args: tuple[Any, ...], kwargs: Keywords
    ) -> AsyncIterator[Any]:
        args, kwargs, needed = self._bind(args, kwargs)
        async with AsyncExitStack() as stack:
            if shared is None or shared.is_closed:
                shared = ResourceSet()
                stack.push_async_callback(shared.close_async)
            resources = await self._resources(shared).open_async(needed, stack)
            async with aclosing(self._function(*args, **kwargs, **resources)) as items:
                async for item in items:
                    yield item


def _opened_by_engine() -> Mapping[Resource[Any], Any]:
    """Return the resources that an engine has opened around the running function."""
    running = running_function.get()
    opened = running.opened if isinstance(running, RunningFunction) else None
    return opened or {}


# --- direct calls ---


@contextmanager
def _own_resources() -> Iterator[ResourceSet]:
    with closing(ResourceSet()) as resources, outside_engines.set(resources):
        yield resources


@asynccontextmanager
async def _own_resources_async() -> AsyncIterator[ResourceSet]:
    from asyncio import get_running_loop  # noqa: PLC0415

    resources = ResourceSet(get_running_loop())
    try:
        with outside_engines.set(resources):
            yield resources
    finally:
        await resources.close_async()


def with_own_resources(call: Callable[[Any], Any], *, is_async: bool) -> Callable[[Any], Any]:
    """Return the callable of a composition as one whose stages share their resources, also when no
    engine runs it.
    """

    def run(value: Any) -> Any:
        if current_resources() is not None:
            return call(value)
        with _own_resources() as resources:
            return _keeping_open(resources, call(value))

    async def run_async(value: Any) -> Any:
        if current_resources() is not None:
            return await call(value)
        async with _own_resources_async() as resources:
            return _keeping_open(resources, await call(value))

    return run_async if is_async else run


def _keeping_open(resources: ResourceSet, result: Any) -> Any:
    """Return the result. If it is a generator, the resources stay open until it ends."""
    if not len(resources):
        return result  # a generator opens what it needs by itself
    if isasyncgen(result):
        return _items_async(resources.retain(), result)
    if not isgenerator(result):
        return result
    items = _items(resources.retain(), result)
    # Once the generator is started, its `finally` closes the resources even if no item is ever
    # read.
    next(items)
    return items


def _items(resources: ResourceSet, items: Generator[Any, Any, Any]) -> Generator[Any, Any, Any]:
    """Yield None, which `_keeping_open` takes, and then the items. Then close the resources."""
    try:
        yield None
        return (yield from items)
    finally:
        resources.close()


async def _items_async(
    resources: ResourceSet, items: AsyncGenerator[Any, Any]
) -> AsyncIterator[Any]:
    try:
        async with aclosing(items):
            async for item in items:
                yield item
    finally:
        await resources.close_async()
