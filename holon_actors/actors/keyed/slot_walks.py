"""Finds the keys of a host that are slow, unsaved or busy, for reports.

A host may have 100,000 keys. So each walk yields to the event loop after a slice of them, and keys
may come and go meanwhile. The walks read counts that every actor keeps, and cost a message nothing.
"""

import asyncio
import heapq
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import NamedTuple

from holon_actors.actors.kernel.cells.state import State
from holon_actors.actors.kernel.inspection.backlog import activity_of, is_idle
from holon_actors.actors.keyed.host import Host
from holon_actors.actors.keyed.key_states import Failure
from holon_actors.actors.keyed.slot import Slot

_SLICE = 1_000  # The slots that a walk visits before it yields to the event loop.


@dataclass(slots=True)
class Delays:
    """The slots that keep something waiting, each with the time at which that wait has begun."""

    working_since: dict[Slot, float] = field(default_factory=dict)
    # These actors are in a handler or in `started`, which lets no other message pass.
    handling_since: dict[Slot, float] = field(default_factory=dict)
    unsaved_since: dict[Slot, float] = field(default_factory=dict)
    failures: dict[str, Failure] = field(default_factory=dict)  # By key, with or without a slot.


class Load(NamedTuple):
    """The messages of one actor during a sample. A greater load is a busier actor."""

    demand: int  # The messages that it has handled, and those that it has left unread.
    total: int  # The messages that it has handled since its start.
    handled: int
    key: str


async def find_delays(host: Host) -> Delays:
    """Return the slots whose actors have messages, those whose writes wait, and the failures."""
    delays = Delays(failures=host.past_failures.list_current(host.system.clock()))
    async for slots in _slice_slots(host):
        for slot in slots:
            if slot.state is not None and slot.state.unsaved_since is not None:
                delays.unsaved_since[slot] = slot.state.unsaved_since
            if slot.state is not None and (failure := slot.state.find_failure()):
                delays.failures.setdefault(slot.key, failure)
            if slot.cell is None or is_idle(slot.cell):
                continue
            activity = activity_of(slot.cell)
            times = [time for time in (activity.started_at, activity.oldest_at) if time is not None]
            if times:
                delays.working_since[slot] = min(times)
            if activity.started_at is not None and slot.cell.current_item is not None:
                delays.handling_since[slot] = activity.started_at
            elif activity.oldest_at is not None and slot.cell.state is State.STARTING:
                delays.handling_since[slot] = activity.oldest_at
    return delays


async def sample_busiest(host: Host, count_max: int, sample_s: float) -> tuple[list[Load], float]:
    """Return the greatest loads, and the seconds for which the messages were counted.

    A total alone would rank a key that was busy an hour ago above one that is busy now.
    """
    began_at = host.system.clock()
    totals_by_uid: dict[int, int] = {}
    async for slots in _slice_slots(host):
        for slot in slots:
            if slot.cell is not None:
                totals_by_uid[slot.cell.uid] = slot.cell.processed
    await asyncio.sleep(sample_s)
    # Both walks begin with the keys that were used last, so this time is exact for the busy ones.
    counted_s = host.system.clock() - began_at
    busiest: list[Load] = []  # This is a heap, with the least load first.
    async for slots in _slice_slots(host):
        for slot in slots:
            if slot.cell is None:
                continue
            total = slot.cell.processed
            handled = total - totals_by_uid.get(slot.cell.uid, 0)
            demand = handled + slot.cell.depth
            if len(busiest) < count_max:
                heapq.heappush(busiest, Load(demand, total, handled, slot.key))
            elif (demand, total) > busiest[0]:
                heapq.heapreplace(busiest, Load(demand, total, handled, slot.key))
    return sorted(busiest, reverse=True), counted_s


async def _slice_slots(host: Host) -> AsyncIterator[list[Slot]]:
    slots = list(reversed(host.slots.values()))
    for start in range(0, len(slots), _SLICE):
        if start:
            await asyncio.sleep(0)
        yield slots[start : start + _SLICE]
