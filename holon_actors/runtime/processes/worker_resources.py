"""The resources of a worker process, and the overrides that its engine sends to it.

An *override* replaces a resource with a given value, as in a test. The engine packs its overrides
into each request with `packed_overrides`, and `WorkerResources` applies them in the worker.
"""

from __future__ import annotations

import logging
import pickle
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from holon_actors.flows.calling.engine_hooks import FunctionCalls, running_function
from holon_actors.flows.injection.resource_set import ResourceSet, outside_engines
from holon_actors.flows.resources import OVERRIDES, Override, Resource
from holon_actors.interprocess.module_places import with_places
from holon_actors.runtime.workload import CommonResources
from holon_actors.util.retry_log import cause_of

if TYPE_CHECKING:
    from holon_actors.runtime.processes.process_stage import Stage


# The token, the pickled resource, and the pickled value or the reason why there is none.
Packed = tuple[Any, bytes, bytes | str]

_log = logging.getLogger("holon_actors.resources")


def packed_overrides() -> tuple[Packed, ...]:
    """Return the overrides that are in force in the engine's process. Each is pickled once."""
    if not OVERRIDES:
        return ()
    for override in OVERRIDES:
        if override.pickled is None:
            with suppress(Exception):  # then no flow that needs the resource can be sent either
                override.pickled = override.token, _dumps(override.resource), _value(override)
    return tuple(override.pickled for override in OVERRIDES if override.pickled is not None)


def _value(override: Override) -> bytes | str:
    try:
        return _dumps(override.value)
    except Exception as error:  # noqa: BLE001  # an error only for a flow that needs it
        return cause_of(error)


def _dumps(value: Any) -> bytes:
    from holon_actors.runtime.processes.main_script import dumps_value  # noqa: PLC0415  # slow to import

    return dumps_value(with_places(value))


class WorkerResources:
    """The resources of this process. `drive` runs a coroutine on the process's event loop."""

    def __init__(self, drive: Callable[[Any], Any]) -> None:
        self._open = ResourceSet(drive=drive)
        self._common = CommonResources((), self._open)
        self._overrides: dict[Any, Override | None] = {}

    def __len__(self) -> int:
        return len(self._open)

    def start_request(
        self, overrides: tuple[Packed, ...], common: tuple[Resource[Any], ...]
    ) -> bool:
        """Set up for a flow that has been loaded. Returns whether any flow here has resources.

        `common` are the resources that the engine opens for all flows.
        """
        outside_engines.set(self._open)
        if common is not self._common.declared:
            self._common = CommonResources(common, self._open)
        if overrides or self._overrides:
            previous = self._overrides
            self._overrides = {
                token: previous.get(token) or _loaded(token, resource, value)
                for token, resource, value in overrides
            }
            OVERRIDES[:] = filter(None, self._overrides.values())
        return bool(common) or "holon_actors.flows.injection.calls" in sys.modules

    def start_flow(self, name: str) -> FunctionCalls:
        """Open the resources for all flows, in a request's context. Raises `ResourceError`."""
        if self._common.declared:
            self._open.open_all(self._common.declared, name)
        calls = self._common.function_calls()
        running_function.set(calls)
        return calls

    def open_for(self, stage: Stage) -> None:
        """Open the resources of a stage. Raises `ResourceError`."""
        name = stage.meta.name if stage.flow.body.parts else stage.flow.meta.name
        self._open.open_all(stage.resources, name)

    def close(self) -> Exception | None:
        """Close all resources. Returns the error of one that failed to close."""
        try:
            self._open.close()
        except Exception as error:  # noqa: BLE001  # sent to the engine
            return error
        return None

    def close_and_log(self) -> None:
        """Close all resources, when the engine no longer waits for a reply."""
        error = self.close()
        if error is not None:
            _log.error("%s", error, exc_info=error)


def _loaded(token: Any, resource: bytes, value: bytes | str) -> Override | None:
    """Unpickle an override. Returns None if its resource cannot be unpickled."""
    try:
        override = Override(pickle.loads(resource), None, token)  # noqa: S301  # see processes.py
    except Exception:  # noqa: BLE001  # no flow here can import the resource's module either
        return None
    if isinstance(value, str):
        override.failure = value
        return override
    try:
        override.value = pickle.loads(value)  # noqa: S301  # see processes.py
    except Exception as error:  # noqa: BLE001  # an error only for a flow that needs it
        override.failure = cause_of(error)
    return override
