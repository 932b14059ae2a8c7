"""A transport of kombu, Celery's messaging library, on which publishing a task submits a job.

Nothing consumes from it: Holon's worker claims the jobs.
"""

from __future__ import annotations

import logging
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import UTC
from functools import cache
from typing import Any, NoReturn

import kombu
from celery.utils.time import maybe_iso8601, maybe_make_aware
from kombu.exceptions import OperationalError
from kombu.transport import virtual
from kombu.utils import json
from kombu.utils.imports import symbol_by_name

from holon_actors.durable import StoreUnavailable
from holon_actors.errors import ConfigError
from holon_actors.integrations.celery.messages import FORMAT, TaskMessage
from holon_actors.integrations.celery.task_flows import flow_for_submits
from holon_actors.integrations.celery.task_store import TaskStore, tag_of
from holon_actors.serving.errors import KeyReused

# On these brokers, the priority 0 runs first.
_REDIS_SCHEMES = ("redis", "sentinel", "valkey")

# The id of the running task, and the messages with that id which it has published.
_held: ContextVar[tuple[str, list[TaskMessage]]] = ContextVar("holon_held_messages")

_log = logging.getLogger("holon_actors.celery")


@contextmanager
def holding_messages_of(task_id: str) -> Iterator[list[TaskMessage]]:
    """Collect the messages with this id, which `retry` and `replace` publish, instead of submitting
    them. Both end with an exception, which would roll a submit in an `atomic()` block back.
    """
    messages: list[TaskMessage] = []
    token = _held.set((task_id, messages))
    try:
        yield messages
    finally:
        _held.reset(token)


def submit(app: Any, message: TaskMessage) -> None:
    """Submit the job of a message, or a further job if its task has had one."""
    store = TaskStore.of(app)
    # A submit in a transaction would notice only after the commit that its id is taken.
    if store.is_in_transaction() and store.has_job(message.id):
        submit_further_job(store, message)
        return
    try:
        _submit_job(store, message, message.id)
    except KeyReused:
        app.backend.reset_if_finished(message.id)
        submit_further_job(store, message)


def submit_further_job(store: TaskStore, message: TaskMessage) -> None:
    """Submit a message whose id another job has."""
    _submit_job(store, message, f"{message.id}~{secrets.token_hex(6)}", tag_of(message.id))


def _submit_job(
    store: TaskStore, message: TaskMessage, job_id: str, tag: str | None = None
) -> None:
    task_flow = flow_for_submits(message.flow_name)
    store.despite_outages(
        lambda: store.jobs.submit(
            task_flow,
            message,
            id=job_id,
            priority=message.priority,
            delay=message.eta or 0,
            tags=tag,
        )
    )


class Channel(virtual.Channel):
    """Routes messages as on Redis, and submits them."""

    @property
    def _app(self) -> Any:
        return self.connection.client.transport_options["app"]

    def basic_publish(self, message: Any, exchange: str, routing_key: str, **options: Any) -> None:
        """Publish a message. Raises `ConfigError` if it is for no queue."""
        if exchange == self._app.conf.event_exchange:
            _warn_of_events()
            return
        if exchange:
            self._check_route(exchange, routing_key)
        super().basic_publish(message, exchange, routing_key, **options)

    def _check_route(self, exchange: str, routing_key: str) -> None:
        # A broker would know the bindings from the workers, which declare their queues.
        for queue in tuple(self._app.amqp.queues.values()):
            queue(self).declare()
        routing = self.typeof(exchange)
        if routing.type == "fanout":
            raise ConfigError(
                f"Holon cannot broadcast a task to the exchange {exchange!r}: give each worker a"
                " queue of its own"
            )
        bindings = self.get_table(exchange) if exchange in self.get_exchanges() else []
        if not routing.lookup(bindings, exchange, routing_key, None):
            raise ConfigError(
                f"no queue of task_queues is bound to the exchange {exchange!r} with the routing"
                f" key {routing_key!r}"
            )

    def _put(self, queue: str, envelope: dict[str, Any], **_: Any) -> None:
        message = _message_of(self._app, queue, envelope)
        running_id, held_messages = _held.get((None, []))
        if message.id == running_id:
            held_messages.append(message)
            return
        try:
            submit(self._app, message)
        except StoreUnavailable as error:
            raise OperationalError(str(error)) from error

    def _has_queue(self, queue: str, **_: Any) -> NoReturn:
        raise ConfigError("Holon's queues cannot be inspected here: use `holon jobs count`")

    def _purge(self, queue: str) -> NoReturn:
        raise ConfigError("Holon's queues cannot be purged here: use `holon jobs cancel`")

    def basic_consume(self, *_: Any, **__: Any) -> NoReturn:
        """Raise `ConfigError`, which stops `celery worker` and `celery events`."""
        raise ConfigError(
            "this application calls use_holon(app), so it has no broker to consume from: run"
            " `holon worker --celery MODULE:APP`"
        )

    basic_get = basic_consume


class Transport(virtual.Transport):
    """Its option `app` is the Celery application."""

    Channel = Channel
    driver_type = "holon"
    driver_name = "holon"


class _StoreConnections:
    """A mixin for the class of `app.amqp`, through which Celery creates all connections."""

    app: Any

    def Connection(self, url: Any, *args: Any, **options: Any) -> Any:  # noqa: N802  # Celery's name
        """Return a connection to the store, unless the caller has named another broker."""
        if url not in (self.app.conf.broker_read_url, self.app.conf.broker_write_url):
            return kombu.Connection(url, *args, **options)
        transport = f"{__name__}:Transport"
        return kombu.Connection("holon", transport=transport, transport_options={"app": self.app})


def with_store_connections(amqp_class: type | str) -> type:
    """Return a subclass of an application's `AMQP` class that connects to the store."""
    base: type = symbol_by_name(amqp_class)
    if issubclass(base, _StoreConnections):
        return base
    return type(base.__name__, (_StoreConnections, base), {})


def _message_of(app: Any, queue: str, envelope: dict[str, Any]) -> TaskMessage:
    headers = envelope["headers"]
    if "task" not in headers or "id" not in headers:
        raise ConfigError(
            "Holon carries only Celery's tasks, with task_protocol = 2: publish other messages"
            " through a kombu.Connection of their own"
        )
    eta = maybe_iso8601(headers.get("eta"))
    if eta is not None:
        eta = maybe_make_aware(eta, app.timezone).astimezone(UTC)
    priority = int(envelope["properties"].get("priority") or 0)
    return TaskMessage(
        id=str(headers["id"]),
        task=headers["task"],
        queue=str.__str__(queue),  # This gives the value of a member of an enum.
        args=_storable(headers.get("argsrepr", "")),
        kwargs=_storable(headers.get("kwargsrepr", "")),
        eta=eta,
        priority=-priority if _has_replaced_redis(app.conf) else priority,
        envelope=json.dumps(envelope),
        format=FORMAT,
    )


def _storable(text: object) -> str:
    """Escape lone surrogates, which the name of a file may have."""
    return str(text).encode(errors="backslashreplace").decode()


def _has_replaced_redis(settings: Any) -> bool:
    broker = settings.broker_transport or settings.broker_write_url
    if isinstance(broker, list | tuple):
        broker = broker[0]
    return str(broker).startswith(_REDIS_SCHEMES)


@cache
def _warn_of_events() -> None:
    _log.warning("Celery's events are dropped: use Holon's dashboard and metrics")
