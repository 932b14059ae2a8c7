"""Pickled flows for worker processes: each flow is pickled once per engine and sent once per
worker.

To pickle a flow takes longer than to run a small one, so engine and workers keep the result. Both
caches are bounded: the engine drops the least recently used flow, and tells each worker that has
this flow to drop it too, with the next request.
"""

from __future__ import annotations

from collections import OrderedDict
from dataclasses import dataclass
from typing import Any

from holon_actors.flows import Flow
from holon_actors.flows.resources import Resource
from holon_actors.runtime._main_script import dumps_flow
from holon_actors.runtime._worker_codec import FlowWithResources
from holon_actors.runtime.errors import UnpicklableFlow
from holon_actors.runtime.process_hop import Stage

__all__ = ["FlowCode", "FlowCodes", "KnownFlows"]

_REMEMBERED = 256


@dataclass(frozen=True, slots=True)
class FlowCode:
    """A pickled flow, and the key that requests use for it."""

    key: int
    data: bytes


class FlowCodes:
    """The pickled flows of one engine, each with the engine's `resources`."""

    __slots__ = ("_by_flow", "_keys", "resources")

    def __init__(self, resources: tuple[Resource[Any], ...] = ()) -> None:
        self.resources = resources
        self._by_flow: OrderedDict[Flow[Any, Any] | Stage, FlowCode] = OrderedDict()
        self._keys = 0

    def code_of(self, flow: Flow[Any, Any] | Stage) -> FlowCode:
        """Return the pickled flow. Raises `UnpicklableFlow`."""
        code = self._by_flow.get(flow)
        if code is not None:
            self._by_flow.move_to_end(flow)
            return code
        try:
            data = dumps_flow(FlowWithResources(self.resources, flow) if self.resources else flow)
        except Exception as error:  # pickling may run user code, which may raise anything
            name = flow.meta.name
            reason = self._reason_of_resource() or _reason(error)
            raise UnpicklableFlow(name, type(flow).__name__, reason) from error
        self._keys += 1
        code = self._by_flow[flow] = FlowCode(self._keys, data)
        if len(self._by_flow) > _REMEMBERED:
            self._by_flow.popitem(last=False)
        return code

    def _reason_of_resource(self) -> str | None:
        for each in self.resources:
            try:
                dumps_flow(each)
            except Exception as error:  # noqa: BLE001  # as above
                return f"the engine's resource {each.name!r} is sent with it: {_reason(error)}"
        return None


class KnownFlows:
    """The keys of the flows that one worker process has."""

    __slots__ = ("_keys",)

    def __init__(self) -> None:
        self._keys: OrderedDict[int, None] = OrderedDict()

    def note(self, key: int) -> tuple[bool, int | None]:
        """Note that a request uses `key`. Returns True if the worker has the flow, and the key that
        the worker should drop, or None.
        """
        if key in self._keys:
            self._keys.move_to_end(key)
            return True, None
        self._keys[key] = None
        if len(self._keys) <= _REMEMBERED:
            return False, None
        return False, self._keys.popitem(last=False)[0]

    def unknown(self, key: int) -> None:
        """Note that the worker failed to load the flow."""
        self._keys.pop(key, None)


def _reason(error: BaseException) -> str:
    return f"{type(error).__name__}: {error}"
