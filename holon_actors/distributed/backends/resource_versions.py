"""Decides which resources a worker of a cluster closes, so that old models do not fill its memory.

Resources with one name but different code or values are *versions* of that name. When a batch
starts, the idle versions that it replaces are closed, and so are the resources that need them.

Two jobs that take turns with two versions would load one for each batch. So once both versions have
been opened a second time, neither replaces the other while that one is in regular use. A
batch spares only the latest such version, so that two are idle when it ends.
"""

from collections import Counter, deque
from collections.abc import Iterable, Iterator
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from typing import Any

from holon_actors.flows.resources import Resource
from holon_actors.flows.stages import Limit

_REGULAR_USE_S = 60.0  # A version is in regular use for this long after each of its batches.
_CLOSED_MAX = 64
_IDLE_MAX = 2  # The most versions of one name that stay open without a batch.


@dataclass(frozen=True, slots=True)
class Version:
    """A resource, and where it is open."""

    resource: Resource[Any]
    # The name of the stage that has it in a child process, or None if it is in the worker itself.
    stage: str | None = None
    pool: Limit | None = None  # A stage with a `max_concurrency` has child processes of its own.

    @property
    def name(self) -> tuple[str | None, ...]:
        """What all versions of a resource have in common."""
        return self.stage, getattr(self.resource.function, "__module__", None), self.resource.name


def with_dependencies(resources: Iterable[Resource[Any]]) -> Iterator[Resource[Any]]:
    """Yield those of these resources, and of all that they need, that outlast a call."""
    for resource in resources:
        if resource.scope == "engine":
            yield resource
        yield from with_dependencies(resource.needs.values())


class ResourceVersions:
    """The versions that a worker may have open."""

    def __init__(self) -> None:
        self._used_at: dict[Version, float] = {}
        # The versions that were replaced last. Only their hashes are kept, as a resource's function
        # may hold large values.
        self._closed: deque[int] = deque(maxlen=_CLOSED_MAX)

    def note_used(self, versions: Iterable[Version], now: float) -> None:
        """Record that a batch with these versions has ended."""
        self._used_at.update(dict.fromkeys(versions, now))

    def note_closed(self, versions: Iterable[Version]) -> None:
        """Record that versions from `replaced_by` were closed."""
        for version in versions:
            del self._used_at[version]
            self._closed.append(hash(version))

    def note_all_closed(self) -> None:
        """Record that the worker has closed its engines."""
        self._used_at.clear()

    def has_too_many(self) -> bool:
        """Return whether a resource has more versions open than may stay idle."""
        counts = Counter(version.name for version in self._used_at)
        return any(count > _IDLE_MAX for count in counts.values())

    def replaced_by(
        self, needed: AbstractSet[Version], busy: AbstractSet[Version], now: float
    ) -> set[Version]:
        """Return what to close before a batch starts. Running batches have the `busy` versions."""
        idle = self._used_at.keys() - needed - busy
        replaced = {old for old in idle if any(self._replaces(new, old, now) for new in needed)}
        for name in {version.name for version in needed}:
            spared = [version for version in idle - replaced if version.name == name]
            replaced.update(sorted(spared, key=self._used_at.__getitem__)[:-1])
        for version in idle:
            for dependency in with_dependencies(version.resource.needs.values()):
                if Version(dependency, version.stage, version.pool) in replaced:
                    replaced.add(version)
        return replaced

    def _replaces(self, new: Version, old: Version, now: float) -> bool:
        if new.name != old.name:
            return False
        take_turns = hash(new) in self._closed and hash(old) in self._closed
        return not take_turns or now - self._used_at[old] > _REGULAR_USE_S
