"""Messages that are no jobs: Celery's commands and their replies, events, and broadcast tasks.

They go through the store's mailboxes. A consumer of such a queue subscribes to its exchanges, and a
publisher writes a copy for each subscriber. A reply goes straight to the mailbox of its queue.
"""

import asyncio
import math
import os
import re
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import NamedTuple

from holon_actors.durable import StoreUnavailable
from holon_actors.durable.client import (
    Mailbox,
    StoreConnection,
    Subscriber,
    send_to_mailbox,
    subscribers_of,
    watch_mailboxes,
)
from holon_actors.integrations.celery.task_store import TaskStore

_SUBSCRIBERS_S = 2.0  # Without a notification, events reach a new subscriber after this time.
_BATCH_S = 0.02  # What a worker publishes within this time shares a write.
_UNSENT_MAX = 10_000  # During an outage, a worker keeps only its newest broadcasts.
_BRIEF_WAIT_S = 2.0  # What may as well be lost waits this long for the store.


class Broadcast(NamedTuple):
    """A published message."""

    exchange: str
    routing_key: str
    envelope: str  # The whole message, as JSON.


def is_for_replies(exchange: str) -> bool:
    """Return whether an exchange carries the replies to commands."""
    return exchange.startswith("reply.") and exchange.endswith(".pidbox")


def reply_mailbox(exchange: str, routing_key: str) -> str:
    """Return the name of the mailbox in which a caller expects replies."""
    return f"{routing_key}.{exchange}"


def publish(store: TaskStore, broadcast: Broadcast, timeout_s: float | None = None) -> bool:
    """Write a broadcast, and return whether anybody listens. Raises `StoreUnavailable`."""

    async def send(connection: StoreConnection) -> bool:
        subscribers = await subscribers_of(connection, broadcast.exchange)
        await _send(connection, [broadcast], {broadcast.exchange: subscribers})
        return bool(subscribers)

    return store.call(lambda jobs: send(jobs.connection), timeout_s)


def report(store: TaskStore, broadcast: Broadcast) -> None:
    """Publish an event or a reply. It is lost if the store is unavailable, and raises no error."""
    outbox = store.outboxes.get(os.getpid())
    if outbox is not None:
        outbox.put(broadcast)
    elif time.monotonic() >= store.unheard_until or is_for_replies(broadcast.exchange):
        has_listeners = False
        with suppress(StoreUnavailable):
            has_listeners = publish(store, broadcast, _BRIEF_WAIT_S)
        if not has_listeners:
            store.unheard_until = time.monotonic() + _SUBSCRIBERS_S


async def _send(
    connection: StoreConnection,
    broadcasts: Sequence[Broadcast],
    subscribers: dict[str, list[Subscriber]],
) -> None:
    by_mailbox: dict[str, list[str]] = {}
    for exchange, routing_key, envelope in broadcasts:
        if is_for_replies(exchange):
            by_mailbox.setdefault(reply_mailbox(exchange, routing_key), []).append(envelope)
        for mailbox, pattern in subscribers.get(exchange, ()):
            if re.match(pattern, routing_key):
                by_mailbox.setdefault(mailbox, []).append(envelope)
    await asyncio.gather(*(send_to_mailbox(connection, *entry) for entry in by_mailbox.items()))


class Outbox:
    """Publishes a worker's events and replies in the background, so that its main loop never waits
    for the store. Any thread may call `put`.
    """

    def __init__(self, connection: StoreConnection) -> None:
        self._connection = connection
        self._unsent: deque[Broadcast] = deque(maxlen=_UNSENT_MAX)
        self._is_due = asyncio.Event()
        self._sending = asyncio.Lock()
        self._subscribers: dict[str, list[Subscriber]] = {}
        self._read_at = -math.inf
        self._stop_watching = watch_mailboxes(connection, self._expect_subscribers)

    def put(self, broadcast: Broadcast) -> None:
        """Publish a broadcast soon."""
        self._unsent.append(broadcast)
        if not self._is_due.is_set():
            self._connection.loop.call_soon_threadsafe(self._is_due.set)

    def _expect_subscribers(self) -> None:
        """Read the subscribers again before the next event."""
        self._read_at = -math.inf

    async def send_next(self) -> float:
        """Wait for broadcasts, and write them. Returns the seconds until the next call."""
        await self._is_due.wait()
        self._is_due.clear()
        await self._send_unsent()
        return _BATCH_S

    async def close(self) -> None:
        """Write the last broadcasts, unless the store is unavailable."""
        self._stop_watching()
        with suppress(TimeoutError):
            async with asyncio.timeout(_BRIEF_WAIT_S):
                await self._send_unsent()

    async def _send_unsent(self) -> None:
        async with self._sending:
            batch = [self._unsent.popleft() for _ in range(len(self._unsent))]
            if time.monotonic() - self._read_at >= _SUBSCRIBERS_S:
                self._read_at = time.monotonic()
                self._subscribers = {}
            for exchange in {broadcast.exchange for broadcast in batch} - self._subscribers.keys():
                self._subscribers[exchange] = await subscribers_of(self._connection, exchange)
            await _send(self._connection, batch, self._subscribers)


class Listener:
    """Receives the broadcasts for one queue until `close`, and calls `take` on another thread.

    `patterns` has the regular expression for the routing keys of each exchange.
    """

    def __init__(
        self,
        store: TaskStore,
        mailbox: str,
        patterns: dict[str, str],
        take: Callable[[Iterable[str]], None],
    ) -> None:
        async def start(connection: StoreConnection) -> None:
            self._mailbox = Mailbox(connection.background, mailbox, patterns)
            await self._mailbox.subscribe()
            self._receiving = asyncio.create_task(self._mailbox.receive(take))

        self._store = store
        store.despite_outages(lambda: store.call(lambda jobs: start(jobs.connection)))

    def close(self) -> None:
        """Stop listening. If the store is unavailable, the subscriptions are left to expire."""

        async def stop(_: object) -> None:
            self._receiving.cancel()
            await self._mailbox.unsubscribe()

        with suppress(StoreUnavailable):
            self._store.call(stop, _BRIEF_WAIT_S)
