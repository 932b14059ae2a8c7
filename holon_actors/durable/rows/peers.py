"""Decides from the leases in a store which engine runs which version of a flow."""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence

from holon_actors.durable.rows import keys
from holon_actors.durable.rows.layouts import Head, Lease
from holon_actors.storage.store import Row


class Peers:
    """The engines whose leases have not expired, in the order in which they started."""

    RETENTION = "retention"  # in `Lease.capabilities`, in seconds; an engine of 0.3.0 has none
    FALLBACKS = "fallbacks"  # likewise: the flows that it runs while no engine has them registered
    FULL = "full"  # likewise: it had no free slot at its last renewal
    DRAINING = "draining"  # likewise: it is shutting down, and takes no further job

    def __init__(self, leases: Iterable[Lease] = ()) -> None:
        self.leases = sorted(leases, key=lambda lease: (lease.started_at, lease.engine))
        # By flow: the versions that some engine has, with the one registered last at the end.
        self._versions: dict[str, list[str | None]] = {}
        self._engines: dict[str | None, list[str]] = {None: [e.engine for e in self.leases]}
        for lease in self.leases:
            for name, _ in lease.flows:
                self._engines.setdefault(name, []).append(lease.engine)
        for lease in sorted(self.leases, key=lambda each: self.DRAINING not in each.capabilities):
            for name, version in lease.flows:
                self._versions.setdefault(name, []).append(version)

    @classmethod
    def of(cls, rows: Sequence[Row], now: float) -> Peers:
        """Return the engines that are alive according to the rows of all leases."""
        return cls(lease for row in rows if (lease := Lease.of(row.value)).until > now)

    def has(self, flow: str) -> bool:
        """Return whether some engine has a flow registered."""
        return flow in self._versions

    def can_run(self, flow: str) -> bool:
        """Return whether some engine has a flow, if only as a fallback."""
        fallbacks = (lease.capabilities.get(self.FALLBACKS, ()) for lease in self.leases)
        return self.has(flow) or any(flow in names for names in fallbacks)

    def retention_s(self, flow: str, default: float) -> float:
        """Return the longest retention among the engines that may run a flow."""
        hosts = (each for each in self.leases if any(name == flow for name, _ in each.flows))
        return max((e.capabilities.get(self.RETENTION, default) for e in hosts), default=default)

    def position_among(self, engine: str, flows: Container[str]) -> tuple[int, int]:
        """Return the index of an engine among those with any of some flows, and their number."""
        others = [
            lease.engine
            for lease in self.leases
            if lease.engine != engine and any(name in flows for name, _ in lease.flows)
        ]
        return sum(each < engine for each in others), len(others) + 1

    def equals_of(self, engine: str) -> list[Lease]:
        """Return the leases of the engines that run the same jobs as one, with its own."""
        own = [(each.flows, each.labels) for each in self.leases if each.engine == engine]
        return [each for each in self.leases if (each.flows, each.labels) in own]

    def newer_than(self, engine: str, flow: str | None = None) -> int:
        """Return how many engines, or those with a flow, have started after one of them. The newest
        does the work that needs only one engine, and the others follow in this order if it is late.
        """
        engines = self._engines.get(flow, [])
        return len({*engines[engines.index(engine) :]}) - 1 if engine in engines else 0

    def is_better_elsewhere(self, engine: str, flow: str, version: str | None) -> bool:
        """Return whether an engine is full, while another one with a version of a flow is not."""
        full = {each.engine for each in self.leases if self.FULL in each.capabilities}
        hosts = (each.engine for each in self.leases if [flow, version] in each.flows)
        return engine in full and not full.issuperset(hosts)

    def has_only(self, flow: str, version: str | None) -> bool:
        """Return whether no engine has another version of a flow."""
        known = self._versions.get(flow, ())
        return known.count(version) == len(known)

    def version_for(self, flow: str, wanted: bytes, own: Sequence[str | None]) -> int | None:
        """Return the index in `own` of the version on which a job runs, or None if the job is for
        another engine. `wanted` is the job's version, as in a key.
        """
        known = self._versions.get(flow) or own
        for version in (*own, *known):
            if keys.version(version, is_any=False) == wanted:
                return own.index(version) if version in own else None
        return own.index(known[-1]) if known and known[-1] in own else None

    def why_queued(self, head: Head) -> str:
        """Return why no engine can claim a job, or an empty string."""
        if self.can_run(head.flow):
            return ""
        for lease in self.leases:
            for name, labels in lease.missing_labels:
                if name == head.flow and not labels:
                    return f"the engines with flow {name!r} are exclusive, and it requires no label"
                if name == head.flow:
                    missing_labels = ", ".join(labels)
                    return f"no running engine with flow {name!r} has the labels {missing_labels}"
        return f"flow {head.flow!r} is not registered on any running engine"
