"""Serves flows by name: the core that HTTP, gRPC, the mesh, workers and consumers share."""

from typing import TYPE_CHECKING

from holon_actors.util.lazy_names import on_first_use

if TYPE_CHECKING:
    from holon_actors.serving.authentication import Credentials
    from holon_actors.serving.call import Answer, Call, Code
    from holon_actors.serving.catalog import Catalog, ServedFlow
    from holon_actors.serving.each import Batch, Part
    from holon_actors.serving.errors import (
        AuthenticationFailed,
        FlowNotServed,
        KeyInUse,
        KeyReused,
        NameNeeded,
        OutcomeUnknown,
        ServerDraining,
        ServingError,
        StoreUnavailable,
        StreamNeeded,
        TooManyStreams,
    )
    from holon_actors.serving.idempotency import IdempotencyStore, MemoryStore, Record
    from holon_actors.serving.server import FlowServer
    from holon_actors.serving.statistics import FlowStatistics
else:
    __getattr__, __dir__ = on_first_use(__name__)

__all__ = [
    "Answer",
    "AuthenticationFailed",
    "Batch",
    "Call",
    "Catalog",
    "Code",
    "Credentials",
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
    "TooManyStreams",
]
