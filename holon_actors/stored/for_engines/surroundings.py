"""What an engine gives to the stored actors that it hosts: its resources and its context."""

from __future__ import annotations

import operator
from collections.abc import Callable
from contextvars import Context
from dataclasses import dataclass, field
from functools import partial
from inspect import isawaitable, iscoroutinefunction, unwrap
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.cells.behaviours import Handler
from holon_actors.actors.kernel.current_system import enter_system_as_actor
from holon_actors.actors.kernel.handlers import find_route
from holon_actors.errors import ConfigError
from holon_actors.flows.calling.engine_hooks import (
    PLAIN_CALLS,
    FunctionCalls,
    RunningFunction,
    running_function,
)
from holon_actors.flows.resources import Resource, needs_of
from holon_actors.runtime.workload import CommonResources
from holon_actors.stored.actor import StoredActor

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem
    from holon_actors.stored.for_engines.driven_hosts import DrivenHosts


@dataclass(kw_only=True)
class Surroundings:
    """The surroundings of all stored actors of one engine."""

    context: Context  # The engine's own, which also has the store's clock.
    resources: CommonResources
    name_of_flow: Callable[[object], str | None]  # Returns the name that the engine has for one.
    retention_s: float
    has_private_store: bool  # No other engine can open it.
    test_hosts: DrivenHosts | None = None  # Only the engine of a test has these.
    _needs: dict[object, dict[str, Resource[Any]]] = field(default_factory=dict)  # By method.

    async def open_resources(self, cls: type[StoredActor[Any]]) -> None:
        """Open all that the methods of a class need. Raises `ConfigError`, and what they raise."""
        for method in cls._holon_list_injected():
            self._needs[method] = needs_of(method)
            for resource in self._needs[method].values():
                if resource.scope != "engine":
                    where = f"{cls.__name__}.{method.__name__}"
                    raise ConfigError(f'{where} needs {resource.name!r} with scope="call"')
                await self.resources.instances.get_async(resource, cls._holon_stored_name)

    def get_resources(self, method: object) -> dict[str, Any]:
        """Return the open resources of a method, by parameter."""
        get = self.resources.instances.get
        return {name: get(resource, "") for name, resource in self._needs[method].items()}

    def make_context(self, system: ActorSystem, name: str) -> Context:
        """Return the context with which each actor of a name starts."""
        context = self.context.copy()
        context.run(enter_system_as_actor, system)
        context.run(running_function.set, RunningFunction(name))
        return context

    def give_resources(self, actor: StoredActor[Any]) -> Handler:
        """Prepare the hooks of a new actor object, and return its `receive` with its resources."""
        cls = type(actor)
        if cls._has_started_hook:
            started = partial(actor.started, **self.get_resources(cls.started))
            vars(actor)["started"] = started if cls._has_lifespan else self._wrap_hook(started)
        if cls.stopped is not StoredActor.stopped:
            vars(actor)["stopped"] = self._wrap_hook(partial(actor.stopped))
        resources = self.get_resources(cls.receive)
        return partial(actor.receive, **resources) if resources else actor.receive

    def _wrap_hook(self, hook: partial[Any]) -> Callable[[], Any]:
        """The integrations apply to a hook too, but not the resources that each call opens."""
        calls = CommonResources((), self.resources.instances).function_calls()
        return partial(_call, calls, hook, is_async=_is_async(hook.func))

    def wrap(self, cls: type[StoredActor[Any]], handler: Handler) -> Handler:
        """Return what calls a handler as the engine calls the function of a flow."""
        function_calls = self.resources.function_calls

        def call(message: Any, sender: Any) -> Any:
            calls = function_calls()
            if calls is PLAIN_CALLS:
                return handler(message, sender)
            route, _ = find_route(cls._holon_routes, message)
            is_async = _is_async(handler) or (route is not None and route.is_async)
            return _call(calls, partial(handler, message, sender), is_async=is_async)

        return call


def _is_async(function: Callable[..., Any]) -> bool:
    return iscoroutinefunction(unwrap(function, stop=iscoroutinefunction))


def _call(calls: FunctionCalls, work: Callable[[], Any], *, is_async: bool) -> Any:
    function = running_function.get()
    assert isinstance(function, RunningFunction)
    if is_async:
        return calls.call_async(function, _call_and_wait, work)
    return calls.call(function, operator.call, work)


async def _call_and_wait(work: Callable[[], Any]) -> Any:
    result = work()
    return await result if isawaitable(result) else result
