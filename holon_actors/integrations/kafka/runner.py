"""Runs a flow on the records of a Kafka topic."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Literal

from holon_actors.errors import ConfigError, MissingExtra
from holon_actors.flows.durations import Duration
from holon_actors.integrations.consuming.consumer import Consumer
from holon_actors.integrations.consuming.settings import (
    ConsumerSettings,
    FormatName,
    warn_of_own_letters,
)
from holon_actors.integrations.kafka.clients import checked_settings, record_max
from holon_actors.integrations.kafka.member_settings import check_member_settings
from holon_actors.integrations.kafka.source import KafkaSource
from holon_actors.integrations.kafka.topics import Topics
from holon_actors.runtime import Engine, PriorityLevel
from holon_actors.serving import IdempotencyStore

if TYPE_CHECKING:
    from holon_actors.serving.jobs import StoreSetting

__all__ = ["KafkaRunner"]

Guarantee = Literal["at-least-once", "exactly-once"]


class KafkaRunner(Consumer):
    """Runs a flow on each record of a topic, as one member of a consumer group.

    Keys are preserved, and records with the same key run in order. A record that fails
    `max_attempts` times goes to the dead-letter topic `dlq`, with the reason in its headers.
    Without `dlq` the record blocks its partition.

    - `output`: the topic for results.
    - `guarantee`: "at-least-once", or "exactly-once" for results in `output`: offsets and results
      are then committed together.
    - `format`: the format of values and results: "json", "msgpack" or "bytes".
    - `concurrency`: the number of records that are processed concurrently.
    - `timeout`: the flow's time limit, such as "30s". A rebalance or a stop waits that long for it.
    - `client`: aiokafka settings, such as those for a login.
    - `engine`: runs the flow. By default the runner creates one. `priority` applies to a shared
      engine.
    - `idempotency_store`: for records with an `idempotency-key` header; in memory by default.
    - `store`: a store's address or a `DurableEngine`. With a durable flow, each record becomes a
      job, and is acknowledged once that is stored. `concurrency` then counts steps.
    """

    def __init__(
        self,
        *,
        bootstrap: str,
        topic: str,
        group: str,
        flow: Any,
        output: str | None = None,
        dlq: str | None = None,
        guarantee: Guarantee = "at-least-once",
        format: FormatName = "json",  # noqa: A002  # the name that users expect
        concurrency: int = 10,
        max_attempts: int = 5,
        timeout: Duration = 30.0,
        client: Mapping[str, Any] | None = None,
        engine: Engine | None = None,
        priority: PriorityLevel = "normal",
        idempotency_store: IdempotencyStore | None = None,
        store: StoreSetting | None = None,
    ) -> None:
        try:
            import aiokafka  # noqa: F401, PLC0415  # an extra
        except ImportError:
            raise MissingExtra("kafka", "KafkaRunner") from None
        if guarantee not in ("at-least-once", "exactly-once"):
            raise ConfigError(f"guarantee={guarantee!r}: must be at-least-once or exactly-once")
        if guarantee == "exactly-once" and output is None:
            raise ConfigError('guarantee="exactly-once" applies to results, so it requires output=')
        warn_of_own_letters(dlq, topic)
        settings = ConsumerSettings.of(
            flow,
            owner="KafkaRunner",
            format=format,
            concurrency=concurrency,
            max_attempts=max_attempts,
            timeout=timeout,
            priority=priority,
            output=output,
            group=group,
            letters=dlq,
            halts=True,
            message_max=record_max(client or {}),
        )
        super().__init__(settings, engine, idempotency_store, store)
        self._topics = Topics(topic, group, output, dlq)
        self._client = checked_settings(bootstrap, client or {}, group)
        self._is_exact = guarantee == "exactly-once"
        check_member_settings(self._client, is_exact=self._is_exact, grace_s=settings.grace_s)

    def _make_source(self) -> KafkaSource:
        return KafkaSource(
            self._topics,
            self._client,
            is_exact=self._is_exact,
            slots=self._settings.slots,
            grace_s=self._settings.grace_s,
            runs_once=self._settings.runs_once,
        )
