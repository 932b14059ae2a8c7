"""The topics of a runner, and the client settings that it needs as a member of its group.

A *runner* is a `KafkaRunner`, which runs a flow on each record of a topic. In a *rebalance*, its
consumer group reassigns the partitions, and waits only `rebalance_timeout_ms` for each member. A
member needs `grace_s` seconds to let its running flows finish, so the defaults of the timeouts are
computed from `grace_s`. A setting that the user has given is used or rejected, never replaced.
"""

import asyncio
import logging
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.integrations.kafka.clients import STRATEGY
from holon_actors.integrations.kafka.letters import retry_topic

COMMIT_MS = 7_000  # the part of a rebalance that is for the last commit and the request to rejoin
# The upper limit of the default `request_timeout_ms`. If joining the group takes longer, the
# request to join is repeated.
JOIN_MAX_MS = 300_000
# The defaults of aiokafka.
_HEARTBEAT_MS = 3_000
_REQUEST_MS = 40_000
_POLL_INTERVAL_MS = 300_000
_CHOICES = {
    "auto_offset_reset": ("earliest", "latest", "none"),
    "isolation_level": ("read_committed", "read_uncommitted"),
}
_COMMITS = "the runner commits an offset itself, once its record is processed"

KNOWN_S = 10.0  # the longest wait until the brokers list a new topic

_logger = logging.getLogger("holon_actors")


def check_member_settings(settings: Mapping[str, Any], *, is_exact: bool, grace_s: float) -> None:
    """Raise `ConfigError` for a setting that a runner cannot follow."""
    for name, why in _objections(settings, is_exact=is_exact):
        if name in settings:
            raise ConfigError(f"client={{{name!r}: {settings[name]!r}}}: {why}")
    assignor_choices(settings)
    left_s = revoke_s(settings, grace_s)
    if left_s < grace_s:
        _logger.warning(
            "rebalance_timeout_ms leaves %g s for flows in a rebalance, less than their time limit",
            left_s,
        )


def _objections(settings: Mapping[str, Any], *, is_exact: bool) -> Iterator[tuple[str, str]]:
    """Yield the name of each setting that is an error if the user has set it, and the reason."""
    if settings.get("enable_auto_commit"):
        yield "enable_auto_commit", _COMMITS
    yield "auto_commit_interval_ms", _COMMITS
    if is_exact and not settings.get("enable_idempotence"):
        yield "enable_idempotence", 'guarantee="exactly-once" requires it'
    for name, choices in _CHOICES.items():
        if settings.get(name) not in choices:
            yield name, f"must be {' or '.join(choices)}"
    for name in ("rebalance_timeout_ms", "heartbeat_interval_ms", "max_poll_records"):
        value = settings.get(name)
        is_positive = isinstance(value, int | float) and value > 0
        if value is not None and not is_positive:
            yield name, "must be a positive number"


def assignor_choices(settings: Mapping[str, Any]) -> list[list[Any]]:
    """Return the values of `partition_assignment_strategy` with which to join, in turn.

    Assignors that are given by name are offered one at a time. For a list of them, aiokafka sends
    several requests to join, and each starts another rebalance.
    """
    from aiokafka.coordinator.assignors import range as by_range  # noqa: PLC0415  # an extra
    from aiokafka.coordinator.assignors import roundrobin  # noqa: PLC0415  # an extra
    from aiokafka.coordinator.assignors.sticky import sticky_assignor  # noqa: PLC0415  # an extra

    by_name = {
        "roundrobin": roundrobin.RoundRobinPartitionAssignor,
        "range": by_range.RangePartitionAssignor,
        "sticky": sticky_assignor.StickyPartitionAssignor,
    }
    chosen = settings.get(STRATEGY) or ["roundrobin", "range"]
    if isinstance(chosen, str):
        chosen = [name.strip() for name in chosen.split(",")]
    names = [assignor for assignor in chosen if isinstance(assignor, str)]
    if not names:
        return [list(chosen)]
    if not by_name.keys() >= set(names):
        raise ConfigError(f"client={{{STRATEGY!r}: {chosen!r}}}: must be {' or '.join(by_name)}")
    return [[by_name.get(assignor, assignor)] for assignor in chosen]


def consumer_defaults(settings: Mapping[str, Any], grace_s: float) -> dict[str, Any]:
    """Return the defaults with which the group waits for a member whose flows need `grace_s`."""
    needed_ms = int(1000 * grace_s + _heartbeat_ms(settings) + COMMIT_MS)
    rebalance_ms = settings.get("rebalance_timeout_ms") or needed_ms
    return {
        "isolation_level": "read_committed",
        "rebalance_timeout_ms": rebalance_ms,
        # The request to join returns only when all members have finished their flows.
        "request_timeout_ms": max(_REQUEST_MS, min(rebalance_ms + 5_000, JOIN_MAX_MS)),
        "max_poll_interval_ms": max(_POLL_INTERVAL_MS, 2 * needed_ms),  # a drain does not poll
    }


def revoke_s(settings: Mapping[str, Any], grace_s: float) -> float:
    """Return how long flows may take in a rebalance, before the group would drop their member."""
    rebalance_ms = settings.get("rebalance_timeout_ms")
    if rebalance_ms is None:
        return grace_s
    left_ms = max(rebalance_ms - _heartbeat_ms(settings) - COMMIT_MS, rebalance_ms / 2)
    return min(grace_s, float(left_ms) / 1000)


def _heartbeat_ms(settings: Mapping[str, Any]) -> float:
    """Return the interval of heartbeats, which is how late a member may learn of a rebalance."""
    return float(settings.get("heartbeat_interval_ms") or _HEARTBEAT_MS)


def no_topic(name: str) -> str:
    """Return the words for a topic that Kafka does not list."""
    return f"no topic {name!r}, or none that the user may describe"


async def _size_limit_of(admin: Any, topic: str) -> dict[str, str]:
    """Return a topic's limit on the size of records, or nothing if the user may not read it."""
    from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType  # noqa: PLC0415

    request = ConfigResource(ConfigResourceType.TOPIC, topic, {"max.message.bytes": None})
    (response,) = await admin.describe_configs([request])
    ((*_, settings),) = response.resources
    return {name: value for name, value, *_ in settings}


@dataclass(frozen=True, slots=True)
class Topics:
    """The topics of a runner."""

    source: str
    group: str
    output: str | None  # the topic for results
    letters: str | None  # the dead-letter topic

    @property
    def retry(self) -> str:
        """The topic with dead letters that are given back to the group."""
        return retry_topic(self.source, self.group)

    @property
    def written(self) -> list[str]:
        """The topics that a runner writes to."""
        return [name for name in (self.output, self.letters) if name is not None]

    def missing(self, existing: Collection[str]) -> str | None:
        """Describe the first topic of the user's that is not in `existing`, or return None."""
        names = self.source, *self.written
        return next((no_topic(name) for name in names if name not in existing), None)

    async def prepare(self, admin: Any, bootstrap: str) -> list[str]:
        """Make the retry topic, and return the topics to read. Raises `ConfigError` if a topic is
        missing. Without dead letters there is nothing to replay, so the retry topic may be missing.
        """
        existing = set(await admin.list_topics())
        missing = self.missing(existing)
        if missing is not None:
            raise ConfigError(f"Kafka at {bootstrap}: {missing}")
        if self.retry not in existing:
            try:
                await self._make_retry(admin, bootstrap)
            except ConfigError as error:
                if self.letters is not None:
                    raise
                _logger.info("topic %s is read without a retry topic: %s", self.source, error)
                return [self.source]
            # A group that forms before the brokers know the topic would overlook it for minutes.
            async with asyncio.timeout(KNOWN_S):
                # There is no event to wait for.
                while self.retry not in await admin.list_topics():  # noqa: ASYNC110
                    await asyncio.sleep(0.02)
        return [self.source, self.retry]

    async def _make_retry(self, admin: Any, bootstrap: str) -> None:
        """Create the retry topic, with one partition and as many replicas as the source has."""
        from aiokafka import errors  # noqa: PLC0415  # an extra
        from aiokafka.admin import NewTopic  # noqa: PLC0415  # an extra

        (described,) = await admin.describe_topics([self.source])
        copies = len(described["partitions"][0]["replicas"])
        # The topic's records show which dead letters were replayed, so they must not expire.
        settings = {"retention.ms": "-1"}
        # Every dead letter has to fit.
        settings |= await _size_limit_of(admin, self.letters or self.source)
        answer = await admin.create_topics(
            [NewTopic(self.retry, 1, copies, topic_configs=settings)]
        )
        ((_, code, *why),) = answer.topic_errors
        kind = errors.for_code(code)
        # Another member may have created the topic meanwhile.
        if kind in (errors.NoError, errors.TopicAlreadyExistsError):
            return
        text = f"Kafka at {bootstrap} did not create the topic {self.retry!r}: {kind(*why)}"
        # Some brokers are down, so the session tries again.
        if kind.retriable or kind is errors.InvalidReplicationFactorError:
            raise ConnectionError(text)
        if kind in (errors.TopicAuthorizationFailedError, errors.ClusterAuthorizationFailedError):
            text += "; the user needs Create on it, or Read if it exists"
        raise ConfigError(text)
