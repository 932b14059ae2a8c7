"""Answers questions about the *peers*: the live engines of a store, as their leases describe them.

A *lease* is the row by which an engine shows that it is alive. Each lease lists the flows and
versions of its engine. All engines read the same leases, so without talking to each other they
agree on which of them runs which version of a flow, and which of them does the work that only one
has to do.
"""

from collections.abc import Container, Iterable, Sequence
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.persistence.rows import keys
from holon_actors.persistence.rows.layouts import Head, Lease
from holon_actors.storage.store import Row

_OLDEST_RELEASE = (0, 17)  # The oldest release whose engines may share a store with this one.


class Peers:
    """The engines whose leases have not expired, in the order in which they started."""

    # The names of entries in `Lease.capabilities`. A stored lease may lack any of them.
    RETENTION = "retention"  # The engine's retention, in seconds.
    FAILED_RETENTION = "failed-retention"  # The same for failed jobs.
    FALLBACKS = "fallbacks"  # The flows that the engine runs while no engine has them registered.
    LEFT_TO_OTHERS = "left"  # The flows that it imports, but leaves to engines that have stopped.
    SOURCES = "sources"  # A worker's target and imports, or an empty list.
    MODULES = "modules"  # The names of the engine's flows, by the module that defines them.
    GROUPS = "groups"  # The consumer groups whose records become jobs here, by the flow's name.
    FULL = "full"  # The engine had no free slot at its last renewal.
    DRAINING = "draining"  # The engine is shutting down, and takes no further job.
    STORED = "stored"  # The version of each class of stored actors that the engine hosts, by name.
    SYSTEM = "system"  # The incarnation of the actor system on which it hosts those.
    CONSUMER = "consumer"  # The lease is that of a `JobConsumer`, and not of an engine.

    def __init__(self, leases: Iterable[Lease] = ()) -> None:
        self.leases = sorted(leases, key=lambda lease: (lease.started_at, lease.engine))
        # By flow: the versions that some engine has, with the one registered last at the end.
        self._versions: dict[str, list[str | None]] = {}
        # The engines by flow. The entry for None has all engines.
        self._engines: dict[str | None, list[str]] = {None: [lease.engine for lease in self.leases]}
        for lease in self.leases:
            for name, _ in lease.flows:
                self._engines.setdefault(name, []).append(lease.engine)
        # Engines that are shutting down come first, so that the version of another one counts as
        # last.
        for lease in sorted(self.leases, key=lambda lease: self.DRAINING not in lease.capabilities):
            for name, version in lease.flows:
                self._versions.setdefault(name, []).append(version)

    @classmethod
    def of(cls, rows: Sequence[Row], now: float) -> Peers:
        """Return the engines that are alive according to the rows of all leases."""
        leases = (Lease.of(row.value) for row in rows)
        return cls(lease for lease in leases if lease.until > now)

    def check_releases(self) -> None:
        """Raise `ConfigError` if an engine runs a release that is too old to share the store."""
        for lease in self.leases:
            major, minor, *_ = lease.holon_version.split(".")
            if (int(major), int(minor)) < _OLDEST_RELEASE:
                oldest = "{}.{}.0".format(*_OLDEST_RELEASE)
                raise ConfigError(
                    f"engine {lease.engine} runs Holon {lease.holon_version} on this store, and"
                    f" this release works only beside {oldest} or later: stop or upgrade that"
                    f" engine first. If it has crashed, its lease ends within {lease.lease_s:g} s"
                )

    def has(self, flow: str) -> bool:
        """Return whether some engine has a flow registered."""
        return flow in self._versions

    def can_run(self, flow: str) -> bool:
        """Return whether some engine has a flow, if only as a fallback."""
        fallbacks = (lease.capabilities.get(self.FALLBACKS, ()) for lease in self.leases)
        return self.has(flow) or any(flow in names for names in fallbacks)

    def retention_s(self, flow: str, default: float) -> float:
        """Return the longest retention among the engines that may run a flow."""
        retentions = (host.get(self.RETENTION, default) for host in self._capabilities_for(flow))
        return max(retentions, default=default)

    def failed_retention_s(self, flow: str, default: float) -> float:
        """Like `retention_s`, for a job that fails."""
        retentions = (
            host.get(self.FAILED_RETENTION, host.get(self.RETENTION, default))
            for host in self._capabilities_for(flow)
        )
        return max(retentions, default=default)

    def _capabilities_for(self, flow: str) -> list[dict[str, Any]]:
        hosts = (lease for lease in self.leases if any(name == flow for name, _ in lease.flows))
        return [host.capabilities for host in hosts]

    def position_among(self, engine: str, flows: Container[str]) -> tuple[int, int]:
        """Return the index of `engine` among the engines with any of `flows`, and their number."""
        other_engines = []
        for lease in self.leases:
            has_flow = any(name in flows for name, _ in lease.flows)
            if has_flow and lease.engine != engine:
                other_engines.append(lease.engine)
        return sum(other < engine for other in other_engines), len(other_engines) + 1

    def equals_of(self, engine: str) -> list[Lease]:
        """Return the leases of all engines with the same flows and labels as `engine`, itself
        included.
        """
        abilities = [(lease.flows, lease.labels) for lease in self.leases if lease.engine == engine]
        return [lease for lease in self.leases if (lease.flows, lease.labels) in abilities]

    def newer_than(self, engine: str, flow: str | None = None) -> int:
        """Return how many engines have started after `engine`. With `flow`, only its engines count.

        The newest engine does the work that needs only one engine, and the others follow in this
        order if it is late.
        """
        engines = self._engines.get(flow, [])
        if engine not in engines:
            return 0
        # An engine is listed once for each of its versions of the flow.
        from_this_one = set(engines[engines.index(engine) :])
        return len(from_this_one) - 1

    def is_better_elsewhere(self, engine: str, flow: str, version: str | None) -> bool:
        """Return whether an engine is full, while another one with a version of a flow is not."""
        full = {lease.engine for lease in self.leases if self.FULL in lease.capabilities}
        hosts = (lease.engine for lease in self.leases if [flow, version] in lease.flows)
        return engine in full and not full.issuperset(hosts)

    def has_only(self, flow: str, version: str | None) -> bool:
        """Return whether no engine has another version of a flow."""
        versions = self._versions.get(flow, ())
        return versions.count(version) == len(versions)

    def version_for(
        self, flow: str, job_version: bytes, own_versions: Sequence[str | None]
    ) -> int | None:
        """Return the index in `own_versions` of the version on which a job runs, or None if the job
        is for another engine. `job_version` is encoded as in a key.
        """
        versions = self._versions.get(flow) or own_versions
        for version in (*own_versions, *versions):
            if keys.version(version, is_any=False) == job_version:
                return own_versions.index(version) if version in own_versions else None
        # No engine has the job's version, so the job runs on the version that was registered last.
        if versions and versions[-1] in own_versions:
            return own_versions.index(versions[-1])
        return None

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
        reason = f"flow {head.flow!r} is not registered on any running engine"
        for lease in self.leases:
            if head.flow in lease.capabilities.get(self.LEFT_TO_OTHERS, ()):
                return (
                    f"{reason}, and waits for the worker that has declared it before: a worker that"
                    " only imports it runs it if its file lists it in `holon_jobs`"
                )
        return reason
