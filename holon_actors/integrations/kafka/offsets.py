"""Finds where partitions start and end, so that one without a leader holds up no other.

The *leader* of a partition is the broker that serves it. aiokafka would reset an offset that no
longer exists without a warning, so the *policy* `auto_offset_reset` is applied here.
"""

import asyncio
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from holon_actors.integrations.consuming.source import BrokerRefused
from holon_actors.integrations.kafka.clients import NO_LEADER, unreachable_errors
from holon_actors.util.error_texts import shorten_list

_LISTED_MAX = 10  # A message names this many partitions.


@dataclass(frozen=True, slots=True)
class Reset:
    """The offset at which to continue after the next one has vanished, and the loss to report."""

    offset: int
    lost: int  # offsets that were skipped, or 0 if it is unknown how many records are gone
    text: str


def reset_of(partition: Any, offset: int, first: int, end: int, policy: str) -> Reset:
    """Return what follows if an offset is not in a partition that reaches from `first` to `end`.
    Raises `BrokerRefused` if the policy is to wait for an operator.
    """
    where = f"partition {partition.partition} of {partition.topic!r}"
    if offset < first:
        text = f"Kafka deleted the offsets {offset} to {first - 1} of {where} before they were read"
    else:
        text = f"{where} was truncated or recreated: it ends at {end}, before the offset {offset}"
    if policy == "none":
        raise BrokerRefused(f'{text}, and auto_offset_reset is "none"')
    target = first if policy == "earliest" else end
    lost = target - offset if offset < first else 0
    return Reset(target, lost, f"{text}; continuing at the {policy} offset, {target}")


async def request_beginnings(consumer: Any, partitions: Collection[Any]) -> None:
    """Let partitions start at their first records, without waiting for their leaders."""
    if not partitions:
        return  # aiokafka would take that for all partitions.
    # aiokafka notes the request before it waits, and carries it out in a task of its own.
    with suppress(TimeoutError):
        async with asyncio.timeout(0):
            await consumer.seek_to_beginning(*partitions)


async def end_offsets(
    consumer: Any, partitions: Collection[Any], leaders: Mapping[Any, int], limit_s: float
) -> dict[Any, int]:
    """Return the ends of the partitions whose leaders respond within `limit_s` seconds."""
    from aiokafka.errors import UnknownTopicOrPartitionError  # noqa: PLC0415  # an extra

    ends: dict[Any, int] = {}

    async def ask(names: list[Any]) -> None:
        with suppress(UnknownTopicOrPartitionError, *unreachable_errors()):
            async with asyncio.timeout(limit_s):
                ends.update(await consumer.end_offsets(names))

    by_leader: dict[int | None, list[Any]] = {}
    for name in partitions:
        by_leader.setdefault(leaders.get(name), []).append(name)
    by_leader.pop(NO_LEADER, None)
    for error in await asyncio.gather(*map(ask, by_leader.values()), return_exceptions=True):
        if error is not None:
            raise error
    return ends


def listed(partitions: Collection[Any]) -> str:
    """Return the names of partitions, for a message."""
    names = [f"partition {name.partition} of {name.topic!r}" for name in sorted(partitions)]
    return shorten_list(names, _LISTED_MAX)
