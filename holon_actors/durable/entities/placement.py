"""Decides from the leases in a store where an entity is activated. No I/O, and no clock."""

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
    address: str | None  # of the actor that takes asks; None if its system has no `bind`
    versions: dict[str, int]  # by type
    is_draining: bool
    until: float  # its lease
    code: str = ""  # equal for hosts that have the same message classes


class Wanted(NamedTuple):
    """What the last owner of an entity has lacked to handle a message."""

    version: int = 0
    avoided: Sequence[str] = ()  # the `code` of the hosts that could not decode one

    @classmethod
    def of(cls, head: EntityHead) -> Wanted:
        """Return that of an entity's row."""
        return cls(*(head.wanted or ())[:2])

    def accepts(self, entity_type: str) -> Callable[[HostInfo], bool]:
        """Return the test for a host of a type."""
        return lambda host: (
            host.versions[entity_type] >= self.version and host.code not in self.avoided
        )


class Hosts:
    """The entity hosts that have a lease, expired or not."""

    def __init__(self, leases: Iterable[Lease]) -> None:
        self.by_engine = {
            lease.engine: HostInfo(
                lease.engine,
                given["address"],
                given["versions"],
                given["draining"],
                lease.until,
                given.get("code", ""),
            )
            for lease in leases
            if (given := lease.capabilities.get(ENTITY_HOSTING)) is not None
        }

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
        """Return the best of those for the entity's messages, and for a caller who has `version` of
        its class. The preferred one is first: by rendezvous hashing, but those without an address
        last.
        """
        able = self.able(head)
        if len(able) > 1:
            for wanted in (Wanted.of(head), Wanted(version)):
                able = [*filter(wanted.accepts(head.type), able)] or able
            name = Name(head.type, head.key).under(b"")
            able.sort(key=lambda host: (host.address is None, _weight(host.engine, name)))
        return able


def _weight(engine: str, name: bytes) -> bytes:
    return blake2b(engine.encode() + name, digest_size=8).digest()
