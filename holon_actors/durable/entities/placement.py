"""Decides on which entity host an entity is activated.

An *entity host* is an engine that keeps entities in memory, and to *activate* an entity is to load
it there. The *head* is the entity's own row. A *lease* is the row that an engine keeps renewing to
show that it is alive.

Each host announces its address and the versions of its entity classes in its lease. Callers and
hosts rank the hosts that are able to take an entity by a hash of the host's id and the entity's
name (rendezvous hashing). So they agree without talking to each other, and few entities move when a
host comes or goes.

The module does no I/O and reads no clock.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from hashlib import blake2b
from typing import Any, NamedTuple

from holon_actors.durable.rows import EntityHead, Lease, Name

ENTITY_HOSTING = "entities"


def capability(
    address: str | None, versions: dict[str, int], code: str, *, is_draining: bool
) -> dict[str, Any]:
    """Return what an entity host announces in its lease."""
    return {"address": address, "versions": versions, "draining": is_draining, "code": code}


class HostInfo(NamedTuple):
    """An engine that hosts entities."""

    engine: str
    # The address of the actor that takes asks, or None if its system has no `bind`.
    address: str | None
    # The version of each entity class, by its name.
    versions: dict[str, int]
    # True while the host releases its entities before it stops.
    is_draining: bool
    # The time at which its lease expires.
    until: float
    code: str = ""  # equal for hosts that have the same message classes


class Wanted(NamedTuple):
    """What the next owner of an entity should have, because the last one could not handle a
    message: a version of the class, or other message classes.
    """

    version: int = 0
    # The `code` of each host that could not decode the message.
    avoided: Sequence[str] = ()

    @classmethod
    def of(cls, head: EntityHead) -> Wanted:
        """Return what an entity's row asks of its next owner."""
        return cls(*(head.wanted or ())[:2])

    def accepts(self, entity_type: str) -> Callable[[HostInfo], bool]:
        """Return a test of whether a host of this entity type has what is wanted."""
        return lambda host: (
            host.versions[entity_type] >= self.version and host.code not in self.avoided
        )


class Hosts:
    """The entity hosts that have a lease, expired or not."""

    def __init__(self, leases: Iterable[Lease]) -> None:
        self.by_engine: dict[str, HostInfo] = {}
        for lease in leases:
            announced = lease.capabilities.get(ENTITY_HOSTING)
            if announced is not None:
                self.by_engine[lease.engine] = HostInfo(
                    lease.engine,
                    announced["address"],
                    announced["versions"],
                    announced["draining"],
                    lease.until,
                    announced.get("code", ""),
                )

    def of_type(self, entity_type: str) -> list[HostInfo]:
        """Return the entity hosts of a type."""
        return [host for host in self.by_engine.values() if entity_type in host.versions]

    def able(self, head: EntityHead) -> list[HostInfo]:
        """Return the entity hosts that can activate an entity."""
        return [
            host
            for host in self.of_type(head.type)
            if not host.is_draining and host.versions[head.type] >= head.version
        ]

    def ranked(self, head: EntityHead, version: int = 0) -> list[HostInfo]:
        """Return the hosts that can activate an entity, the preferred one first and those without
        an address last.

        If some hosts have what the entity's row wants, or the `version` of the class that the
        caller has, only those are returned.
        """
        able = self.able(head)
        if len(able) > 1:
            for needed in (Wanted.of(head), Wanted(version)):
                fitting = list(filter(needed.accepts(head.type), able))
                if fitting:
                    able = fitting
            name = Name(head.type, head.key).under(b"")
            able.sort(key=lambda host: (host.address is None, _weight(host.engine, name)))
        return able


def _weight(engine: str, name: bytes) -> bytes:
    return blake2b(engine.encode() + name, digest_size=8).digest()
