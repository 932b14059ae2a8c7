"""`RedisStreamConsumer`, the public class that runs a flow on the entries of a Redis stream.

It only checks its arguments, and creates a `RedisSource` for each *session*: one connection to
Redis, which is replaced if it fails. The package `consuming` does the rest.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Literal

from holon_actors.errors import ConfigError
from holon_actors.flows.durations import Duration
from holon_actors.integrations.consuming.consumer import Consumer
from holon_actors.integrations.consuming.settings import ConsumerSettings, FormatName, check_targets
from holon_actors.integrations.redis.connection import connect
from holon_actors.integrations.redis.source import Membership, RedisSource, StreamSettings
from holon_actors.integrations.redis.stream import retry_stream
from holon_actors.runtime import Engine, PriorityLevel
from holon_actors.serving import IdempotencyStore
from holon_actors.typed_values.setting_checks import check_integer, check_seconds
from holon_actors.typed_values.units import to_seconds

if TYPE_CHECKING:
    from holon_actors.serving.jobs import StoreSetting


class RedisStreamConsumer(Consumer):
    """Runs a flow on each entry of a stream, as one consumer of a group.

    The field `data` holds the flow's input. An entry is acknowledged after the flow has run. An
    entry that fails `max_attempts` times goes to the dead-letter stream `dlq`; without `dlq` it is
    retried forever. Entries of dead consumers are claimed after `min_idle` seconds.

    - `consumer`: the consumer's name in the group; by default a unique one.
    - `output`: the stream for results, which go into the field `data`.
    - `output_maxlen`, `dlq_maxlen`: the maximum number of entries in those streams. A new entry
      deletes the oldest one, even if no group has read it. By default there is no limit.
    - `format`: the format of inputs and results: "json", "msgpack" or "bytes". With "fields", the
      entry's fields are the input, as strings, or as bytes if they are not UTF-8. A result is then
      JSON, and gets only the fields for tracing.
    - `decode`, `encode`: functions from bytes to the flow's input, and from a result to bytes. Each
      replaces `format` on its side. They may be async, and otherwise run in threads. One that
      exceeds `timeout`, or raises `OSError` or a network error of httpx or aiohttp, is retried. Any
      other error makes a dead letter.
    - `split`: the flow returns a list, and each item is written to `output` by itself.
    - `concurrency`: the number of entries that are processed concurrently. Entries have no key, so
      they keep their order only with `concurrency=1`, in a group with one consumer.
    - `timeout`: the flow's time limit, such as 30 or "30s".
    - `engine`: runs the flow. By default the consumer creates one. `priority` applies to a shared
      engine.
    - `idempotency_store`: for entries with an `idempotency-key` field; in memory by default.
    - `store`: a store's address or a `DurableEngine`. With a durable flow, each entry becomes a
      job, and is acknowledged once that is stored. `concurrency` then counts steps.

    An entry without `data` has no input. A result gets the entry's other fields, except
    `request-timeout` and `idempotency-key`.

    With a fixed `consumer`, a restarted process takes up its entries at once. Never give two
    running consumers the same name.

    The manual has the rules for [stops](../redis.md#streams), [failovers](../redis.md#failover) and
    [lost entries](../redis.md#lost-entries), and the [permissions](../redis.md#permissions) that a
    consumer needs.

    Example:
        from holon_actors.integrations.redis import RedisStreamConsumer

        url = "redis://localhost:6379"
        consumer = RedisStreamConsumer(url=url, stream="orders", group="shop", flow=print)
        # `await consumer.run()` consumes until SIGTERM or Ctrl-C.
    """

    def __init__(
        self,
        *,
        url: str,
        stream: str,
        group: str,
        flow: Any,
        consumer: str | None = None,
        output: str | None = None,
        dlq: str | None = None,
        output_maxlen: int | None = None,
        dlq_maxlen: int | None = None,
        format: FormatName | Literal["fields"] = "json",  # noqa: A002  # as users expect
        decode: Callable[[bytes], Any] | None = None,
        encode: Callable[[Any], Any] | None = None,
        split: bool = False,
        max_attempts: int = 5,
        max_deliveries: int | None = None,
        min_idle: Duration = 30.0,
        concurrency: int = 10,
        timeout: Duration = 30.0,
        engine: Engine | None = None,
        priority: PriorityLevel = "normal",
        idempotency_store: IdempotencyStore | None = None,
        store: StoreSetting | None = None,
    ) -> None:
        min_idle = to_seconds("min_idle", min_idle)
        check_seconds("min_idle", min_idle)
        _check_maxlen("output", output, output_maxlen)
        _check_maxlen("dlq", dlq, dlq_maxlen)
        check_targets([stream], output, dlq)
        settings = ConsumerSettings.of(
            flow,
            owner="RedisStreamConsumer",
            format="json" if format == "fields" else format,
            concurrency=concurrency,
            max_attempts=max_attempts if max_deliveries is None else max_deliveries,
            timeout=timeout,
            priority=priority,
            output=output,
            group=group,
            letters=dlq,
            halts=False,
        ).with_conversions("RedisStreamConsumer", decode=decode, encode=encode, split=split)
        super().__init__(settings, engine, idempotency_store, store)
        # This call only rejects an invalid URL early. It sends nothing.
        connect(url, "RedisStreamConsumer")
        self._url = url
        self._name = consumer
        # This is created with the first session. The default name contains the process id, and the
        # process may still fork before the consumer starts.
        self._member: Membership | None = None
        self._streams = StreamSettings(
            stream=stream,
            retries=retry_stream(stream, group, url),
            group=group,
            output=output,
            output_maxlen=output_maxlen,
            letters=dlq,
            dead_letters_maxlen=dlq_maxlen,
            min_idle_s=min_idle,
            slots=settings.slots,
            runs_once=settings.runs_once,
            takes_fields=format == "fields" and decode is None,
        )

    def _make_source(self) -> RedisSource:
        self._member = self._member or Membership(self._name)
        client = partial(connect, self._url, "RedisStreamConsumer")
        return RedisSource(client, self._streams, self._member)


def _check_maxlen(name: str, stream: str | None, maxlen: int | None) -> None:
    if maxlen is None:
        return
    check_integer(f"RedisStreamConsumer({name}_maxlen)", maxlen, 1)
    if stream is None:
        raise ConfigError(f"RedisStreamConsumer: {name}_maxlen requires {name}")
