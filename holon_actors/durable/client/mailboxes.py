"""Short-lived messages between the processes of a store, such as Celery's commands and events.

    v m s TOPIC MAILBOX           a subscription: its mailbox, its pattern, and when it expires
    v m m MAILBOX TIME NUMBER     some messages that wait in a mailbox

A sender reads the *subscriptions* of a topic, and writes a copy for each *mailbox* that wants it.
So nothing is written while nobody listens. The one reader of a mailbox deletes what it has read.
All rows expire, because their reader may have died.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing, suppress
from typing import NamedTuple

from holon_actors.persistence.connection import POLL_S, StoreConnection, Subscription
from holon_actors.persistence.rows import expiry_key, expiry_of, keys, pack, topics, unpack
from holon_actors.storage.store import ABSENT, Write

_SUBSCRIPTIONS = keys.MAILBOXES + b"s"
_MESSAGES = keys.MAILBOXES + b"m"
_KEEP_S = 60.0
_RENEWAL_S = _KEEP_S / 3
_IDLE_POLL_S = 5.0  # The interval of a reader that gets notifications.
_PAGE = 100


class Subscriber(NamedTuple):
    """A mailbox that wants the messages of a topic. Its senders interpret the pattern."""

    mailbox: str
    pattern: str


async def subscribers_of(connection: StoreConnection, topic: str) -> list[Subscriber]:
    """Return those who listen to a topic."""
    snapshot = await connection.read([keys.under(_SUBSCRIPTIONS + keys.text(topic))])
    subscribers = []
    for row in snapshot.rows[0]:
        mailbox, pattern, expires_at, *_ = unpack(row.value)
        if expires_at > snapshot.now:
            subscribers.append(Subscriber(mailbox, pattern))
    return subscribers


async def send_to_mailbox(connection: StoreConnection, name: str, messages: Sequence[str]) -> None:
    """Write messages. An earlier read must have told the connection the store's time."""
    now = connection.ordered(connection.now())
    version = connection.new_row_version()
    key = _MESSAGES + keys.text(name) + keys.time(now) + keys.number(version)
    expires_at = now + _KEEP_S
    value = pack(messages, expires_at)
    await connection.write(Write(key, ABSENT, version, value, [expiry_of(key, expires_at)]))


def watch_mailboxes(connection: StoreConnection, wake: Callable[[], None]) -> Callable[[], None]:
    """Call `wake` when there may be a new subscription. Returns the function that stops this."""
    return Subscription(connection, topics.OUTPUT, wake).close


class Mailbox:
    """The reader of a mailbox. `patterns` has its pattern for each topic that it listens to."""

    def __init__(self, connection: StoreConnection, name: str, patterns: dict[str, str]) -> None:
        self._connection = connection
        self._name = name
        self._patterns = {
            _SUBSCRIPTIONS + keys.text(topic) + keys.text(name): pattern
            for topic, pattern in patterns.items()
        }
        self._renewed_at = 0.0

    async def subscribe(self) -> None:
        """Write or renew the subscriptions."""
        self._renewed_at = self._connection.local_time()
        for key, pattern in self._patterns.items():
            await self._write_subscription(key, pattern)

    async def unsubscribe(self) -> None:
        """Delete the subscriptions."""
        for key in self._patterns:
            await self._write_subscription(key, None)

    async def _write_subscription(self, key: bytes, pattern: str | None) -> None:
        connection = self._connection
        while True:
            (row,) = await connection.get([key])
            if row is None and pattern is None:
                return
            write = Write(key, ABSENT, connection.new_row_version(), None)
            if row is not None:
                _, _, old_expiry, *_ = unpack(row.value)
                write = write._replace(expected=row.stamp, deletes=[expiry_key(key, old_expiry)])
            if pattern is not None:
                expires_at = connection.ordered(connection.now()) + _KEEP_S
                value = pack(self._name, pattern, expires_at)
                write = write._replace(value=value, puts=[expiry_of(key, expires_at)])
            if await connection.write(write):
                return

    async def receive(self, take: Callable[[Iterable[str]], None]) -> None:
        """Pass on the messages as they arrive, and renew the subscriptions, until cancelled."""
        connection = self._connection
        is_due = asyncio.Event()
        with closing(Subscription(connection, topics.OUTPUT, is_due.set)):
            while True:
                is_due.clear()
                if connection.local_time() - self._renewed_at >= _RENEWAL_S:
                    await self.subscribe()
                if await self._receive_page(take):
                    continue
                with suppress(TimeoutError):
                    async with asyncio.timeout(_IDLE_POLL_S if connection.is_listening else POLL_S):
                        await is_due.wait()

    async def _receive_page(self, take: Callable[[Iterable[str]], None]) -> bool:
        """Read and delete the first messages. Returns whether there may be more."""
        connection = self._connection
        (rows,) = (
            await connection.read([keys.under(_MESSAGES + keys.text(self._name), _PAGE)])
        ).rows
        deletions = []
        for row in rows:
            messages, expires_at, *_ = unpack(row.value)
            take(messages)
            expiry = expiry_key(row.key, expires_at)
            deletion = Write(row.key, row.stamp, connection.new_row_version(), None, (), [expiry])
            deletions.append(connection.write(deletion))
        if deletions:
            await asyncio.wait(deletions)
        return len(rows) == _PAGE
