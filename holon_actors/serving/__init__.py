"""Serves flows by name: the core that HTTP, gRPC, the mesh, workers and consumers share."""

from holon_actors.serving.call import Answer, Call, Code
from holon_actors.serving.catalog import Catalog, ServedFlow
from holon_actors.serving.each import Batch, Part
from holon_actors.serving.errors import (
    FlowNotServed,
    KeyInUse,
    KeyReused,
    NameNeeded,
    OutcomeUnknown,
    ServerDraining,
    ServingError,
    StoreUnavailable,
    StreamNeeded,
)
from holon_actors.serving.idempotency import IdempotencyStore, MemoryStore, Record
from holon_actors.serving.server import FlowServer
from holon_actors.serving.statistics import FlowStatistics

__all__ = [
    "Answer",
    "Batch",
    "Call",
    "Catalog",
    "Code",
    "FlowNotServed",
    "FlowServer",
    "FlowStatistics",
    "IdempotencyStore",
    "KeyInUse",
    "KeyReused",
    "MemoryStore",
    "NameNeeded",
    "OutcomeUnknown",
    "Part",
    "Record",
    "ServedFlow",
    "ServerDraining",
    "ServingError",
    "StoreUnavailable",
    "StreamNeeded",
]
