"""A transport of kombu, Celery's messaging library, on a store.

It carries two kinds of message. A task in a queue is a job: `publishing.py` submits it, and
`deliveries.py` claims it for Celery's worker. Commands, replies, events and the tasks of a fanout
exchange are short-lived rows: see `broadcasts.py`.
"""

from __future__ import annotations

import os
import secrets
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, NoReturn

import kombu
from kombu.connection import ConnectionPool
from kombu.exceptions import OperationalError
from kombu.transport import virtual
from kombu.utils import json
from kombu.utils.functional import retry_over_time
from kombu.utils.imports import symbol_by_name

from holon_actors.durable import StoreUnavailable
from holon_actors.errors import ConfigError
from holon_actors.integrations.celery import broadcasts, publishing, queues
from holon_actors.integrations.celery.inbox import ActionInbox
from holon_actors.integrations.celery.task_store import TaskStore, no_redis_client

if TYPE_CHECKING:
    from holon_actors.integrations.celery.deliveries import Deliveries

_ONLY_FOR_WORKERS = "on Holon's store, only a worker can take the messages of the queue {!r}"


@contextmanager
def _kombu_errors() -> Iterator[None]:
    try:
        yield
    except StoreUnavailable as error:
        raise OperationalError(str(error)) from error


class Channel(virtual.Channel):
    """Routes messages as on Redis. Its public methods are those of kombu's channels."""

    do_restore = False  # The store still has each task that has not finished.

    def __init__(self, connection: Transport, **options: Any) -> None:
        super().__init__(connection, **options)
        self.inbox: ActionInbox = connection.inbox
        self.deliveries: Deliveries | None = None  # A worker sets this on its channel for tasks.
        self.task_queues: dict[str, str] = {}  # By the tags of their consumers.
        self._app = connection.client.transport_options["app"]
        self._pid = os.getpid()
        self._listeners: dict[str, broadcasts.Listener] = {}  # By the tags of their consumers.
        self._receivers: dict[str, Callable[[Any], object]] = {}  # By queue.

    @property
    def _store(self) -> TaskStore:
        return TaskStore.of(self._app)

    @property
    def client(self) -> NoReturn:
        """Raises `AttributeError`, for code that expects the channel of Redis."""
        raise no_redis_client("broker")

    conn_or_acquire = client

    # --- publishing ---

    def basic_publish(self, message: Any, exchange: str, routing_key: str, **options: Any) -> None:
        """Publish a message. Raises `ConfigError` if it is a task for no queue."""
        is_task = "task" in message["headers"]
        if exchange and is_task:
            # A broker would know the bindings from the workers, which declare their queues.
            for queue in tuple(self._app.amqp.queues.values()):
                queue(self).declare()
        with _kombu_errors():
            if exchange and self._is_for_broadcasts(exchange):
                self._broadcast(message, exchange, routing_key or "", is_task=is_task)
                return
            if exchange:
                self._check_route(exchange, routing_key)
            super().basic_publish(message, exchange, routing_key, **options)

    def _is_for_broadcasts(self, exchange: str) -> bool:
        return self._is_for_reports(exchange) or self.typeof(exchange).type == "fanout"

    def _is_for_reports(self, exchange: str) -> bool:
        return exchange == self._app.conf.event_exchange or broadcasts.is_for_replies(exchange)

    def _broadcast(self, message: Any, exchange: str, routing_key: str, *, is_task: bool) -> None:
        message["body"], encoding = self.encode_body(message["body"], self.body_encoding)
        properties = message["properties"]
        properties.update(body_encoding=encoding, delivery_tag=secrets.token_hex(8))
        properties["delivery_info"].update(exchange=exchange, routing_key=routing_key)
        broadcast = broadcasts.Broadcast(exchange, routing_key, json.dumps(message))
        store = self._store
        if self._is_for_reports(exchange):
            broadcasts.report(store, broadcast)
            return
        has_listeners = store.despite_outages(lambda: broadcasts.publish(store, broadcast))
        if is_task and not has_listeners:
            raise ConfigError(
                f"Holon cannot broadcast a task to the exchange {exchange!r}, as no `celery worker`"
                " consumes from it"
            )

    def _check_route(self, exchange: str, routing_key: str) -> None:
        routing = self.typeof(exchange)
        bindings = self.get_table(exchange) if exchange in self.get_exchanges() else []
        if not routing.lookup(bindings, exchange, routing_key, None):
            raise ConfigError(
                f"no queue of task_queues is bound to the exchange {exchange!r} with the routing"
                f" key {routing_key!r}"
            )

    def _put(self, queue: str, envelope: dict[str, Any], **_: Any) -> None:
        publishing.publish(self._app, queue, envelope)

    # --- queues ---

    def queue_declare(self, queue: Any = None, passive: bool = False, **options: Any) -> Any:
        """Declare a queue. Only a passive call counts its tasks."""
        declared = super().queue_declare(queue, passive, **options)
        if not passive:
            return declared
        with _kombu_errors():
            return declared._replace(message_count=queues.length_of(self._store, queue))

    def _purge(self, queue: str) -> int:
        if self._broadcast_bindings(queue):
            return 0
        with _kombu_errors():
            return queues.purge(self._store, queue)

    def after_reply_message_received(self, queue: str) -> None:
        """Keep a queue for replies bound, as the next command uses it again."""

    def _broadcast_bindings(self, queue: str) -> list[Any]:
        bindings = self.state.queue_bindings(queue)
        return [binding for binding in bindings if self._is_for_broadcasts(binding.exchange)]

    # --- consuming ---

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Any, consumer_tag: str, **_: Any
    ) -> None:
        """Start to consume. Raises `ConfigError` for a queue of tasks outside of a worker."""
        queue = str.__str__(queue)  # This gives the value of a member of an enum.
        self._receivers[queue] = callback
        if self._broadcast_bindings(queue):
            with _kombu_errors():
                self._listeners[consumer_tag] = self._listen_to(queue)
        elif self._store.workers:
            self.task_queues = self.task_queues | {consumer_tag: queue}
            if self.deliveries is not None:
                self.deliveries.note_queues()
        else:
            raise ConfigError(_ONLY_FOR_WORKERS.format(queue))

    def _listen_to(self, queue: str) -> broadcasts.Listener:
        # A worker must not get the commands for a dead worker that had its name.
        mailbox = secrets.token_hex(8)
        patterns: dict[str, list[str]] = {}
        for exchange, routing_key, _ in self._broadcast_bindings(queue):
            routing = self.typeof(exchange)
            if broadcasts.is_for_replies(exchange):
                mailbox = broadcasts.reply_mailbox(exchange, routing_key)
            else:
                pattern = routing.key_to_pattern(routing_key) if routing.type == "topic" else ""
                patterns.setdefault(exchange, []).append(pattern)

        def take(envelopes: Iterable[str]) -> None:
            actions = [partial(self.deliver, queue, json.loads(text)) for text in envelopes]
            self.inbox.put(actions, is_urgent=True)

        joined = {exchange: "|".join(choices) for exchange, choices in patterns.items()}
        return broadcasts.Listener(self._store, mailbox, joined, take)

    def deliver(self, queue: str, envelope: dict[str, Any]) -> None:
        """Pass a message to the consumer of its queue."""
        if not self.closed:
            self._receivers[queue](self.message_to_python(envelope))

    def basic_cancel(self, consumer_tag: str) -> None:
        """Stop consuming. A forked process leaves the consumers of its parent alone."""
        if self._pid != os.getpid():
            return
        if consumer_tag in self._listeners:
            self._listeners.pop(consumer_tag).close()
        elif consumer_tag in self.task_queues:
            # The dictionary is replaced, because the store's thread may be reading it.
            self.task_queues = {
                tag: queue for tag, queue in self.task_queues.items() if tag != consumer_tag
            }
            if self.deliveries is not None:
                self.deliveries.note_queues()

    def basic_get(self, queue: str, *_: Any, **__: Any) -> NoReturn:
        """Raise `ConfigError`."""
        raise ConfigError(_ONLY_FOR_WORKERS.format(queue))

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        """Acknowledge a message."""
        if self.deliveries is not None:
            self.deliveries.settle(delivery_tag, is_rejected=False)

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        """Reject a message."""
        if self.deliveries is not None:
            self.deliveries.settle(delivery_tag, is_rejected=True, requeue=requeue)

    def close(self) -> None:
        """Close the channel, and stop its consumers."""
        for consumer_tag in (*self._listeners, *self.task_queues):
            self.basic_cancel(consumer_tag)
        super().close()


class Transport(virtual.Transport):
    """Its option `app` is the Celery application."""

    Channel = Channel
    driver_type = "holon"
    driver_name = "holon"
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(["direct", "topic", "fanout"])
    )

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        self.inbox = ActionInbox()
        self._pid = os.getpid()

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        """Have a worker's event loop deliver the messages."""
        self.inbox.attach_to(loop)

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        """Deliver one message. Raises `TimeoutError`."""
        self.inbox.run_next(timeout)

    def close_connection(self, connection: Any) -> None:
        """Close all channels."""
        super().close_connection(connection)
        if self._pid == os.getpid():
            self.inbox.detach()


class Connection(kombu.Connection):
    """It checks the store only when it is asked to connect. A publish waits for the store."""

    def connect(self) -> Any:
        """Raise `OperationalError` if the store is unavailable."""
        with _kombu_errors():
            TaskStore.of(self.transport_options["app"]).check()
        return super().connect()

    def ensure_connection(
        self,
        errback: Callable[[Exception, float], object] | None = None,
        max_retries: int | None = None,
        *intervals: Any,
        reraise_as_library_errors: bool = True,
        **options: Any,
    ) -> Connection:
        """Repeat `connect` until it succeeds. The arguments are those of kombu's method."""

        def on_error(error: Exception, delays: Iterator[float], _retries: int) -> float:
            delay_s = next(delays)
            if errback is not None:
                errback(error, delay_s)
            return delay_s

        retry_over_time(
            self.connect, OperationalError, (), {}, on_error, max_retries, *intervals, **options
        )
        return self

    def as_uri(self, *_: Any, **__: Any) -> str:
        """Return the name that Celery shows for the broker."""
        return "holon://"

    def info(self) -> dict[str, Any]:
        """Return what `inspect stats` sends of the broker, which has to be plain data."""
        return {**super().info(), "transport_options": {}}

    def Pool(self, limit: int | None = None, **options: Any) -> Any:  # noqa: N802  # kombu's name
        """Return a pool of such connections."""
        return _ConnectionPool(self, limit, **options)


class _ConnectionPool(ConnectionPool):
    def new(self) -> Any:
        return self.connection.clone()


class _StoreConnections:
    """A mixin for the class of `app.amqp`, through which Celery connects and publishes."""

    app: Any

    def Connection(self, url: Any, *args: Any, **options: Any) -> Any:  # noqa: N802  # Celery's name
        """Return a connection to the store, unless the caller has named another broker."""
        if url not in (self.app.conf.broker_read_url, self.app.conf.broker_write_url):
            return kombu.Connection(url, *args, **options)
        transport = f"{__name__}:Transport"
        return Connection("holon", transport=transport, transport_options={"app": self.app})

    @cached_property
    def send_task_message(self) -> Callable[..., Any]:
        """Celery's function, which fails promptly for a caller who wants no retries."""
        send = super().send_task_message  # type: ignore[misc]
        retries_by_default = self.app.conf.task_publish_retry

        def check_and_send(producer: Any, *args: Any, **options: Any) -> Any:
            retry = options.get("retry")
            may_wait = retries_by_default if retry is None else retry
            if not may_wait and isinstance(producer.connection, Connection):
                store = TaskStore.of(self.app)
                if not store.workers and not store.is_in_transaction():
                    producer.connection.connect()
            return send(producer, *args, **options)

        return check_and_send


def with_store_connections(amqp_class: type | str) -> type:
    """Return a subclass of an application's `AMQP` class that connects to the store."""
    base: type = symbol_by_name(amqp_class)
    if issubclass(base, _StoreConnections):
        return base
    return type(base.__name__, (_StoreConnections, base), {})
