"""Decides from the leases in a store where an entity is activated. No I/O, and no clock."""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b
from typing import Any, NamedTuple

from holon_actors.durable.rows import Lease, Name

__all__ = ["HostInfo", "Hosts", "capability"]

ENTITY_HOSTING = "entities"


def capability(
    address: str | None, versions: dict[str, int], *, is_draining: bool
) -> dict[str, Any]:
    """Return what an entity host announces in its lease."""
    return {"address": address, "versions": versions, "draining": is_draining}


class HostInfo(NamedTuple):
    """An engine that hosts entities."""

    engine: str
    address: str | None  # of the actor that takes asks; None if its system has no `bind`
    versions: dict[str, int]  # by type
    is_draining: bool
    until: float  # its lease


class Hosts:
    """The entity hosts that have a lease, expired or not."""

    def __init__(self, leases: Iterable[Lease]) -> None:
        self.by_engine = {
            lease.engine: HostInfo(
                lease.engine, given["address"], given["versions"], given["draining"], lease.until
            )
            for lease in leases
            if (given := lease.capabilities.get(ENTITY_HOSTING)) is not None
        }

    def of_type(self, entity_type: str) -> list[HostInfo]:
        """Return the entity hosts of a type."""
        return [host for host in self.by_engine.values() if entity_type in host.versions]

    def ranked(self, entity: Name, version: int) -> list[HostInfo]:
        """Return the entity hosts that can activate an entity whose state has `version`, the
        preferred one first: by rendezvous hashing, but those without an address last.
        """
        able = [
            host
            for host in self.of_type(entity.type)
            if not host.is_draining and host.versions[entity.type] >= version
        ]
        if len(able) > 1:
            name = entity.under(b"")
            able.sort(key=lambda host: (host.address is None, _weight(host.engine, name)))
        return able


def _weight(engine: str, name: bytes) -> bytes:
    return blake2b(engine.encode() + name, digest_size=8).digest()
