"""`KafkaRunner`, the public class that runs a flow on the records of a Kafka topic.

It only checks its arguments, and creates a `KafkaSource` for each *session*: one connection to the
broker, which is replaced if it fails. The package `consuming` does the rest.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Literal

from holon_actors.errors import ConfigError, MissingExtra
from holon_actors.flows.durations import Duration
from holon_actors.integrations.consuming.consumer import Consumer
from holon_actors.integrations.consuming.serializers import Serializers
from holon_actors.integrations.consuming.settings import ConsumerSettings, FormatName, check_targets
from holon_actors.integrations.kafka.clients import checked_settings, record_max
from holon_actors.integrations.kafka.letters import retry_topic
from holon_actors.integrations.kafka.source import KafkaSource
from holon_actors.integrations.kafka.topics import Topics, check_member_settings
from holon_actors.runtime import Engine, PriorityLevel
from holon_actors.serving import IdempotencyStore
from holon_actors.typed_values.units import parse_size

if TYPE_CHECKING:
    from holon_actors.serving.jobs import StoreSetting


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
    - `decode`, `encode`: functions from bytes to the flow's input, and from a result to bytes. Each
      replaces `format` on its side. They may be async, and otherwise run in threads. One that
      exceeds `timeout`, or raises `OSError` or a network error of httpx or aiohttp, is retried. Any
      other error makes a dead letter.
    - `split`: the flow returns a list, and each item is written to `output` by itself.
    - `output_key`: a function from a result to its key: a string, bytes, or None for no key.
    - `buffer_size`: the memory for records that are not running, and for results that wait for a
      transaction.
    - `concurrency`: the number of records that are processed concurrently.
    - `timeout`: the flow's time limit, such as "30s". A rebalance or a stop waits that long for it.
    - `client`: aiokafka settings, such as those for a login.
    - `engine`: runs the flow. By default the runner creates one. `priority` applies to a shared
      engine.
    - `idempotency_store`: for records with an `idempotency-key` header; in memory by default.
    - `store`: a store's address or a `DurableEngine`. With a durable flow, each record becomes a
      job, and is acknowledged once that is stored. `concurrency` then counts steps.

    Example:
        from holon_actors.integrations.kafka import KafkaRunner

        runner = KafkaRunner(bootstrap="localhost:9092", topic="orders", group="shop", flow=print)
        # `await runner.run()` consumes until SIGTERM or Ctrl-C.

    The manual has the rules for [ordering and buffers](../kafka.md#concurrency-and-ordering), for
    [records that Kafka rejects](../kafka.md#rejected-records), and for the
    [settings of aiokafka](../kafka.md#client-settings).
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
        decode: Callable[[bytes], Any] | None = None,
        encode: Callable[[Any], Any] | None = None,
        split: bool = False,
        output_key: Callable[[Any], Any] | None = None,
        buffer_size: int | str = "64MiB",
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
        check_targets([topic, retry_topic(topic, group)], output, dlq)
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
        ).with_conversions(
            "KafkaRunner",
            decode=decode,
            encode=encode,
            split=split,
            output_key=output_key,
            serializers=Serializers.of(client or {}),
        )
        self._buffer_size = parse_size(buffer_size, "buffer_size")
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
            buffer_size=self._buffer_size,
            runs_once=self._settings.runs_once,
        )
