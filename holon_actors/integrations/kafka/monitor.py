"""Watches a member's topic beside its polls, which must not wait for any of these requests.

`check_topic` finds a topic that has gone, partitions without a *leader* (the broker that serves
one), and partitions that no member reads. `lag` counts the records that have not started.
"""

import asyncio
import logging
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from holon_actors.integrations.consuming.session import Session
from holon_actors.integrations.kafka.clients import NO_LEADER, Clients
from holon_actors.integrations.kafka.offsets import end_offsets, listed
from holon_actors.integrations.kafka.partition import Partition
from holon_actors.integrations.kafka.topics import no_topic

DESCRIBE_S = 10.0  # the time limit of a request for a topic or a group

_logger = logging.getLogger("holon_actors")


@dataclass(eq=False, repr=False, kw_only=True)
class Monitor:
    """Asks the brokers about a member's topics, and reports problems to its session."""

    clients: Clients
    session: Session
    topics: list[str]  # the source, and then the retry topic if there is one
    is_static: bool  # whether the member has a `group_instance_id`
    note_response: Callable[[], None]
    leaders: Mapping[Any, int] = field(default_factory=dict)  # as a broker has last reported them
    _is_topic_missing: bool = False
    _checked_count: int = 0  # the number of partitions at the last check of the assignments

    async def check_topic(self, assigned: Collection[Any]) -> None:
        """Update `leaders`, and report what keeps the `assigned` partitions from being read."""
        source = self.topics[0]
        try:
            async with asyncio.timeout(DESCRIBE_S):
                self.leaders = await self.clients.leaders(self.topics)
                self.note_response()
                if self.is_static:
                    await self._rejoin_for_added_partitions()
        except Exception as error:  # noqa: BLE001  # `lag` reports a broker that is unreachable.
            _logger.debug("topic %s could not be described: %r", source, error)
            return
        self._is_topic_missing = not any(name.topic == source for name in self.leaders)
        offline = [name for name in assigned if self.leaders.get(name) == NO_LEADER]
        problem = None
        if self._is_topic_missing:
            problem = f"Kafka has {no_topic(source)}"
        elif offline:
            problem = f"Kafka has no leader for {listed(offline)}"
        self.session.report("topic", problem)

    async def _rejoin_for_added_partitions(self) -> None:
        """Ask for a rebalance if the topic has partitions that no member reads.

        aiokafka looks for those only in the member that has assigned the partitions. If that is a
        static member, it forgets this in a restart, which causes no rebalance.
        """
        source = self.topics[0]
        numbers = self.clients.consumer.partitions_for_topic(source) or set()
        if len(numbers) == self._checked_count:
            return
        assigned = await self.clients.assigned_in_group(source)
        if assigned is not None:
            self._checked_count = len(numbers)
            if numbers - assigned:
                self.clients.rejoin()

    async def lag(self, states: Mapping[Any, Partition], limit_s: float) -> int | None:
        """Return the lag of the partitions that can be read, or None if it is unknown."""
        from aiokafka.errors import IllegalStateError  # noqa: PLC0415  # an extra

        consumer = self.clients.consumer
        names = states.keys() & consumer.assignment()
        ends = await end_offsets(consumer, names, self.leaders, limit_s)
        if ends:
            self.note_response()
        silent = [name for name in names - ends.keys() if self.leaders.get(name) != NO_LEADER]
        is_silent = bool(silent) and not self._is_topic_missing
        problem = f"the broker is unreachable for {listed(silent)}" if is_silent else None
        self.session.report("lag", problem)
        self.session.may_lag = is_silent
        if names and not ends:
            return None
        # A partition may have gone to another member, or may not know its position yet.
        with suppress(IllegalStateError, TimeoutError):
            async with asyncio.timeout(limit_s):
                positions = {name: await consumer.position(name) for name in ends}
            lag: int = sum(max(0, ends[name] - positions[name]) for name in ends)
            for name, state in states.items():
                lag += len(state.buffer) + self.session.intake.count(name)
            return lag
        return None
