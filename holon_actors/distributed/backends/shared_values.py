"""Large values that several batches need, in the object store of a cluster."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import Any

from holon_actors.distributed.backends.cluster import Cluster
from holon_actors.distributed.packed import Packed, size_of

__all__ = ["SharedValues"]

SHARED_MIN = 2**20  # bytes: smaller values are sent with each batch, as that saves a round trip


@dataclass(slots=True)
class _Shared:
    value: Packed  # kept, so that no other value gets its id
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)  # several batches may need it at once
    reference: Any = None


class SharedValues:
    """Puts each value there once, and forgets those that no batch has needed for a while."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._recent: dict[int, _Shared] = {}  # by the id of the value
        self._older: dict[int, _Shared] = {}

    async def get(self, value: Packed) -> Any:
        """Return the value, or what stands for it in the cluster."""
        if size_of(value) < SHARED_MIN:
            return value
        key = id(value)
        shared = self._recent.get(key) or self._older.get(key) or _Shared(value)
        self._recent[key] = shared
        async with shared.lock:
            if shared.reference is None:
                shared.reference = await self._cluster.put(value)
            return shared.reference

    def forget(self) -> None:
        """Forget what was not needed since the last call."""
        self._older = self._recent
        self._recent = {}

    def clear(self) -> None:
        """Forget all, as the cluster was lost."""
        self._recent = {}
        self._older = {}
