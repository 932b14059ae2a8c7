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
from holon_actors.integrations.consuming.settings import ConsumerSettings, FormatName, warn_of_loops
from holon_actors.integrations.kafka.clients import checked_settings, record_max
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

    Topics may be compressed with gzip, lz4, snappy or zstd. A record without a value, or with an
    empty JSON or msgpack value, is the input `None`. If the flow returns `None` for a tombstone (a
    key without a value), the result is a tombstone too. For any other record, `None` is written as
    `null`. A result or a dead letter gets the time of its writing, so that the retention of its
    topic does not delete the results of old records at once.

    A slow partition cannot take all slots: the runner keeps one free for the other partitions. The
    runner pauses a partition when 1,000 of its records are waiting to start, or when it has read
    10,000 records past the oldest unfinished one. It pauses all partitions while 2,000 finished
    records are waiting for the broker to accept their results. The runner keeps polling meanwhile,
    so it stays in its group.

    One partition fills at most half of `buffer_size`. Those with more than 100 unread records fill
    at most three quarters together, so that the others are still read. Apart from that buffer,
    aiokafka keeps each broker's last response, of at most `fetch_max_bytes`. It also keeps up to
    `max_partition_fetch_bytes` for each paused partition.

    No flow starts while the results that wait for the next write would take about 2 seconds to
    write, unless they have less than 256 KiB. A flow with `idempotent=False` is exempt.

    A `value_deserializer` in `client` gives the flow's input, or bytes that are read by `format`. A
    `value_serializer` gets the result in `format`, or the result itself if it rejects bytes. Unlike
    `decode` and `encode`, they run in the event loop.

    With an `idempotency-key`, `encode` and `output_key` get a stored copy of the result. The flow's
    return type must then name its classes, and the flow must not return a `Response`. If a result
    cannot be stored, as a Protobuf message, what those functions return is stored in its place.

    The runner discovers added partitions, and a topic that was deleted and recreated, within
    `metadata_max_age_ms` (a setting of `client`, 5 minutes by default).

    Several groups can share a store, and each flow gets one job for a key. If a job of another flow
    already has the key as its id, the new job's id is derived from the flow's name and the key. A
    step finds it in `current_call().job_id`. Groups whose flows have the same name share the job.

    `lost` counts skipped offsets, including transaction markers. A truncation counts as one.

    A sync flow that takes microseconds runs on up to 32 records of a partition in a row, in one
    thread. A slow record then delays the rest of its batch. There are no batches with
    `concurrency=1` or with process isolation. The order of a key does not cover threads that your
    own code starts.

    Example:
        from holon_actors.integrations.kafka import KafkaRunner

        runner = KafkaRunner(bootstrap="localhost:9092", topic="orders", group="shop", flow=print)
        # `await runner.run()` consumes until SIGTERM or Ctrl-C.

    Rejected records:

    Kafka can refuse a write for good. For example, a record may exceed the topic's
    `max.message.bytes`, or lack a key in a compacted topic. The runner's own limit is 1 MiB, which
    `max_request_size` in `client` changes. The flow does not run again after such a refusal. What
    the runner does depends on what was rejected:

    - A result: it dead-letters the record. Without exactly-once, other items of a `split` may be
      written.
    - A dead letter without a key: it adds a key and the header `holon-keyless`. `replay` removes
      both.
    - A dead letter, for any other reason: it writes the dead letter again, without the stack trace.

    If Kafka still refuses the dead letter, or you set no `dlq`, the record blocks its partition.
    The runner logs the reason and retries the write every 10 seconds, so it continues once you have
    changed the topic.

    A distant broker:

    If your results are large and the broker is far away, raise `max_batch_size` in `client`, as to
    262144. aiokafka sends one batch for each partition of `output` in each round trip, and a batch
    has 16 KiB by default.

    With results of 10 kB, one partition and a round trip of 50 ms, that took a runner from 16 to
    287 results a second, and with exactly-once from 13 to 228. The producer of aiokafka alone went
    from 16 to 391. The figures are from one run on two busy cores, with a proxy on loopback that
    delays the broker's responses.

    A larger batch has two costs:

    - It must not exceed the `max.message.bytes` of `output` and `dlq`. Kafka would reject it, and
      the runner would write its records one by one.
    - If Kafka rejects one record, the runner tries each record of that batch alone. With small
      results, that can hold up a partition for a minute instead of seconds.

    These settings of `client` behave differently in a runner:

    - `auto_offset_reset`: `"earliest"` by default. It applies to your topic, not to the retry topic
      or `holon dlq`.
    - `isolation_level`: `"read_committed"` by default. `holon dlq` reads only committed dead
      letters.
    - `acks`, `enable_idempotence`: `"all"` and true by default. Exactly-once requires both.
    - `rebalance_timeout_ms`: `timeout` plus 15 seconds by default.
    - `request_timeout_ms`, `max_poll_interval_ms`: the consumer's defaults grow with `timeout`.
    - `max_poll_records`: 500 by default.
    - `fetch_max_bytes`: an eighth of `buffer_size` by default.
    - `partition_assignment_strategy`: also takes names, which are tried in turn: by default
      `["roundrobin", "range"]`.
    - `bootstrap_servers`, `group_id`: rejected if they differ from `bootstrap` and `group`.
    - `enable_auto_commit=True`, `auto_commit_interval_ms`, `transactional_id`: rejected.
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
        warn_of_loops(topic, output, dlq)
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
