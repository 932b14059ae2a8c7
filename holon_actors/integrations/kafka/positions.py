"""Where a member starts to read a partition, and where it continues if that offset is gone.

aiokafka would reset such an offset without a warning, so `auto_offset_reset` is applied here.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from holon_actors.integrations.consuming.source import BrokerRefused

__all__ = ["Reset", "first_offset", "policy_of", "reset_of"]


@dataclass(frozen=True, slots=True)
class Reset:
    """Where to continue, and what to report."""

    offset: int
    lost: int  # offsets that were skipped, or 0 if nobody knows how many records are gone
    text: str


def policy_of(settings: Mapping[str, Any], partition: Any, source: str) -> str:
    """Return `auto_offset_reset` for a partition. No replayed dead letter is skipped."""
    is_source = partition.topic == source
    return str(settings.get("auto_offset_reset", "earliest")) if is_source else "earliest"


async def first_offset(consumer: Any, partition: Any, policy: str) -> int | None:
    """Seek to where a group starts that has committed nothing. Returns the offset if it has to be
    committed: the next owner would find another end, and skip the records in between.
    """
    if policy == "none":
        raise BrokerRefused(
            f"the group has no offset for partition {partition.partition}, and auto_offset_reset"
            ' is "none"'
        )
    if policy == "earliest":
        await consumer.seek_to_beginning(partition)
        return None
    end: int = (await consumer.end_offsets([partition]))[partition]
    consumer.seek(partition, end)
    return end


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
