"""The resources that an engine opens for all flows, and whether calls need anything around them.

Django and Sentry count wherever the application has set them up, also after the engine's start.
Worker processes import this module, so it must stay light.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import cached_property
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.flows.function_calls import PLAIN_CALLS, FunctionCalls, running_function
from holon_actors.flows.resource_set import ResourceSet, outside_engines
from holon_actors.flows.resources import Resource, check_fits_every_call
from holon_actors.util.libraries import has_django, has_sentry

__all__ = ["CommonResources", "Resources", "checked_resources", "without_engine"]

Resources = Resource[Any] | Iterable[Resource[Any]]


def checked_resources(setting: str, given: Resources) -> tuple[Resource[Any], ...]:
    """Return the resources of a setting, each once. Raises `ConfigError`."""
    is_list = isinstance(given, Iterable) and not isinstance(given, str)
    listed: list[Any] = [*given] if is_list else [given]  # type: ignore[misc]
    for each in listed:
        if not isinstance(each, Resource):
            raise ConfigError(f"{setting}: {each!r} is not a function decorated with @resource")
        check_fits_every_call(each)
    return tuple(dict.fromkeys(listed))


class CommonResources:
    """The resources for all flows in one process. `instances` keeps those of the scope "engine"."""

    def __init__(self, declared: tuple[Resource[Any], ...], instances: ResourceSet) -> None:
        self.declared = declared
        self.instances = instances
        self._of_calls = tuple(each for each in declared if each.scope == "call")

    def function_calls(self) -> FunctionCalls:
        """Return what calls the functions of an execution that starts now."""
        modules = sys.modules
        if (
            self._of_calls
            or ("django.apps" in modules and has_django())
            or ("sentry_sdk" in modules and has_sentry())
        ):
            return self._scoped_calls
        return PLAIN_CALLS

    @cached_property
    def _scoped_calls(self) -> FunctionCalls:
        from holon_actors.runtime.scoped_calls import ScopedCalls  # noqa: PLC0415  # few need it

        return ScopedCalls(self._of_calls, self.instances)


@contextmanager
def without_engine(declared: tuple[Resource[Any], ...]) -> Iterator[None]:
    """Open resources for all flows that the block applies, as an engine would."""
    with ExitStack() as stack:
        instances = stack.enter_context(closing(ResourceSet()))
        instances.open_all(declared, "")
        if declared:
            stack.callback(outside_engines.reset, outside_engines.set(instances))
        calls = CommonResources(declared, instances).function_calls()
        stack.callback(running_function.reset, running_function.set(calls))
        yield
