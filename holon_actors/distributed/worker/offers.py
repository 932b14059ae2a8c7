"""What a worker offers to coordinators: its own flows, and compositions of them."""

from __future__ import annotations

from collections import OrderedDict
from contextlib import suppress
from typing import Any

from holon_actors import __version__
from holon_actors.distributed.messages import PROTOCOL, FlowFacts, RunBatch, WorkerReady
from holon_actors.distributed.packed import unpack
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow
from holon_actors.flows.composition_codec import build, composition_of
from holon_actors.flows.fingerprints.fingerprint import fingerprint_of, module_of
from holon_actors.flows.requirements import labels_of
from holon_actors.serving import FlowServer
from holon_actors.serving.catalog import Catalog, ServedFlow

_AHEAD_MAX = 64
_COMPOSITIONS_MAX = 256  # that stay built, with the state of their caches and limits


def code_of(flow: Flow[Any, Any]) -> str:
    """Return what identifies the code of a flow between clients, coordinators and workers."""
    return f"{module_of(flow).replace(',', '_')}:{fingerprint_of(flow)}"


class Offers:
    """The flows of a worker's server."""

    def __init__(self, server: FlowServer, name: str, slots: int, labels: tuple[str, ...]) -> None:
        self._server = server
        self._name = name
        self._slots = slots
        self._labels = labels
        self._ready: WorkerReady | None = None
        self._stages = _unnamed_stages(server.catalog)
        self._built: OrderedDict[bytes, ServedFlow] = OrderedDict()

    def forget(self) -> None:
        """Take in that the server has other flows now."""
        self._ready = None
        self._stages = _unnamed_stages(self._server.catalog)
        self._built.clear()

    def ready(self) -> WorkerReady:
        """Return the message that offers the flows whose labels the worker has."""
        if self._ready is None:
            flows, facts = [], []
            for served in (*self._stages.values(), *self._server.catalog):
                needed = labels_of(served.flow)
                key = served.name, served.version
                facts.append(FlowFacts(*key, code_of(served.flow), sorted(needed) or None))
                if needed.issubset(self._labels):
                    flows.append([*key, not served.flow.meta.at_most_once])
            ahead = min(_AHEAD_MAX, self._server.engine.queue_size // self._slots)
            worker = self._name, self._slots, flows, __version__, PROTOCOL
            self._ready = WorkerReady(*worker, list(self._labels), facts, ahead)
        return self._ready

    def composed(self, batch: RunBatch) -> ServedFlow | None:
        """Return the composition that a batch runs, or None if it runs a flow by name. Raises
        `FlowNotServed`, `CodecError` and `ConfigError`.
        """
        if batch.composition is None:
            return self._stages.get(batch.flow)
        key = b"".join((batch.composition.content, *(batch.composition.buffers or ())))
        served = self._built.pop(key, None)
        if served is None:
            leaves: list[ServedFlow] = []

            def find(name: str, version: str | None) -> Flow[Any, Any]:
                leaves.append(self._stages.get(name) or self._server.catalog.find(name, version))
                return leaves[-1].flow

            made = build(unpack(batch.composition, at_worker=True), find)
            # Statistics go by name, and clients could send any number of names.
            served = ServedFlow(leaves[0].name if leaves else "composition", made)
        self._built[key] = served
        if len(self._built) > _COMPOSITIONS_MAX:
            self._built.popitem(last=False)
        return served


def _unnamed_stages(catalog: Catalog) -> dict[str, ServedFlow]:
    """Return the stages of compositions that are served under the name of their combinator, as in
    `{"pipe": a | b}`. A client that has the same composition sends it as data.
    """
    stages, names = {}, set(catalog.names)
    for served in catalog:
        if served.name == served.flow.body.kind:
            with suppress(ConfigError):  # no client can send it
                composition = composition_of(served.flow)
                for leaf in () if composition is None else composition.leaves:
                    stages[leaf.meta.name] = ServedFlow(leaf.meta.name, leaf, leaf.meta.version)
    return {name: stage for name, stage in stages.items() if name not in names}
