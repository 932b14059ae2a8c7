"""Notices that a process outside this cluster changes the keys that this host has loaded.

A read does not touch the store, so such a host would reply with an old state for as long as it is
asked. It therefore compares the keys in use with the store, a few at a time, and logs an error. It
does not load the key again, as that would fail the handlers that run.

The check writes nothing. A row that showed a host's presence would also blame a restart that
overlaps, and two hosts that use different keys.
"""

from __future__ import annotations

import asyncio
import logging
import math
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple, cast

from holon_actors.durable.rows import keys
from holon_actors.durable.stored.loading import read_keys
from holon_actors.errors import ConfigError
from holon_actors.storage.store import ABSENT

if TYPE_CHECKING:
    from holon_actors.durable.stored.key_state import StoredKey
    from holon_actors.durable.stored.key_states import StoredStates

_CURE = (
    "Processes on one store must join one cluster: run the hosts with `holon node`, and call them"
    " from web workers and scripts with a ClusterClient"
)
_PAUSE_BEATS = 5  # This is no fixed time, because a simulation of months has a long heartbeat.
_KEYS_MAX = 128  # One check reads this many heads at most.
_REPEAT_S = 600.0  # The error is logged this often at most.

_logger = logging.getLogger("holon_actors.durable")


def explain_conflict(states: StoredStates) -> str:
    """Return why a write was rejected. On a lone host, no other member can have been the cause."""
    is_alone = len(states.system._keyed_actors.members.read().states) == 1
    return f"another writer came first. {_CURE}" if is_alone else "another writer came first"


class _SavedKey(NamedTuple):
    """A key without a write in flight, and the row version that its head had then."""

    key: StoredKey
    row_version: int

    @property
    def is_unchanged(self) -> bool:
        """True if this host has begun no write of the key since."""
        return _is_saved(self.key) and self.key.writes.rows.row_version == self.row_version


def _is_saved(key: StoredKey) -> bool:
    return key.is_ready and key.writes.is_saved


class SecondWriterCheck:
    """Checks each key of one name that has had a message, in turn."""

    def __init__(self, states: StoredStates) -> None:
        self._states = states
        self._unchecked: list[str] = []
        self._listed_at = -math.inf
        # The row versions of other writers that have kept the state, as a command may.
        self._harmless_versions: dict[StoredKey, int] = {}

    async def run(self) -> None:
        """Check until the host ends. A host without messages reads nothing."""
        system = self._states.system
        while True:
            await asyncio.sleep(_PAUSE_BEATS * system.heartbeat)
            with suppress(ConfigError):  # The next load or write reports a damaged row.
                stale_key = await self._find_stale(self._take_batch())
                if stale_key is not None:
                    _logger.error(
                        "%s replies with a state of %s that is not the one in the store. Another"
                        " process has changed it, unless the database has lost a commit or applied"
                        " one late. %s",
                        system.name,
                        stale_key.address,
                        _CURE,
                    )
                    await asyncio.sleep(_REPEAT_S)

    def _take_batch(self) -> list[_SavedKey]:
        if not self._unchecked:
            self._begin_round()
        batch = []
        for key in self._unchecked[:_KEYS_MAX]:
            slot = self._states.host.slots.get(key)
            state = None if slot is None else cast("StoredKey | None", slot.state)
            if state is not None and _is_saved(state):
                batch.append(_SavedKey(state, state.writes.rows.row_version))
        del self._unchecked[:_KEYS_MAX]
        return batch

    def _begin_round(self) -> None:
        """List the keys that have had a message since the last round began, the latest first."""
        for slot in reversed(self._states.host.slots.values()):
            if slot.used_at < self._listed_at:
                break
            self._unchecked.append(slot.key)
        self._listed_at = self._states.clock()
        harmless = self._harmless_versions.items()
        self._harmless_versions = {key: version for key, version in harmless if key.is_ready}

    async def _find_stale(self, batch: list[_SavedKey]) -> StoredKey | None:
        """Return a key whose state differs from the store's. Raises `ConfigError`."""
        states = self._states
        if not batch or states.store_problem is not None:
            return None
        snapshot = await states.background.read([keys.only(key.name.head) for key, _ in batch])
        for saved, heads in zip(batch, snapshot.rows, strict=True):
            row_version = heads[0].stamp if heads else ABSENT
            # A head with a known version needs no comparison, which would read a large state.
            is_known = row_version in (saved.row_version, self._harmless_versions.get(saved.key))
            if not is_known and saved.is_unchanged and await self._differs(saved):
                return saved.key
        return None

    async def _differs(self, saved: _SavedKey) -> bool:
        states = self._states
        key = saved.key
        (read,) = await read_keys(states.background, [key.name])
        rows, stored = read.decode(key.name, states.background)
        # Without its lease, this host may have a successor, which is right to write.
        if not (saved.is_unchanged and states.host.has_lease()):
            return False
        if key.writes.is_based_on(stored):
            self._harmless_versions[key] = rows.row_version
            return False
        return True
