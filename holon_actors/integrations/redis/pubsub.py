"""Forwards the messages of Redis channels to actors, and publishes to channels.

Each subscription is a task with a connection of its own. It reconnects after any failure, and ends
when its actor stops.
"""

from __future__ import annotations

import asyncio
import json
import logging
import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from holon_actors.actors import ActorRef, register_message
from holon_actors.errors import ConfigError
from holon_actors.integrations.closing import ClosedByBlock
from holon_actors.integrations.consuming.ending import end_tasks
from holon_actors.integrations.redis.connection import (
    connect,
    disconnect,
    is_outage,
    rejection,
    socket_timeout_s,
    subscription,
)
from holon_actors.telemetry.store_losses import count_loss
from holon_actors.typed_values.served_values import served_json

if TYPE_CHECKING:
    from redis.asyncio.client import PubSub


RETRY_S = 0.5
READ_S = 0.5  # the longest wait of one read; `QUIET_S` has to be a multiple of it
QUIET_S = 2.0  # after this long without a message, the server has to prove that it responds

_logger = logging.getLogger("holon_actors")


@dataclass(slots=True, eq=False)
class ChannelMessage:
    """A message from a channel. `value` is the parsed JSON, or the string if it is not JSON."""

    channel: str
    value: Any


register_message(ChannelMessage, name="holon.redis.ChannelMessage")


class RedisPubSub(ClosedByBlock):
    """Delivers the messages of Redis channels to actors, and publishes to channels.

    Redis does not store these messages: they are lost while Redis is unreachable or the channel has
    no subscriber. Use a stream for messages that must arrive.

    After two seconds without a message, a subscription checks that its server responds, and
    reconnects if there is no response within `socket_timeout`. Messages that are published in the
    meantime are lost, and that is logged.
    """

    def __init__(self, *, url: str) -> None:
        self._client = connect(url, "RedisPubSub")
        # By channel and actor: the subscription's task, and a future that is done once Redis has
        # confirmed the subscription.
        self._listening: dict[str, tuple[asyncio.Task[None], asyncio.Future[None]]] = {}

    async def subscribe(self, channel: str, actor: ActorRef[Any]) -> None:
        """Send each new message of a channel to an actor, as a `ChannelMessage`. Raises the error
        of Redis if it rejects the subscription, and `ConfigError` if it rejects the login.
        """
        name = f"{channel}\0{actor.address}"
        if name not in self._listening:
            subscribed = asyncio.get_running_loop().create_future()
            task = asyncio.create_task(self._listen(channel, actor, subscribed))
            task.add_done_callback(lambda _: self._listening.pop(name, None))
            self._listening[name] = task, subscribed
        # The subscription may be that of an earlier call, and not be confirmed yet.
        task, subscribed = self._listening[name]
        await asyncio.wait([task, subscribed], return_when=asyncio.FIRST_COMPLETED)
        if task.done() and not task.cancelled():
            task.result()

    async def _listen(
        self, channel: str, actor: ActorRef[Any], subscribed: asyncio.Future[None]
    ) -> None:
        """Keep a subscription going until the actor stops, and reconnect after each failure.

        An error is raised only before the first confirmation, and only if it is no outage.
        """
        from redis.exceptions import AuthenticationError, RedisError  # noqa: PLC0415  # an extra

        failures = 0
        is_failing = False

        def on_subscribed() -> None:
            nonlocal is_failing
            is_failing = False
            if subscribed.done():
                count_loss("resubscribed")
                _logger.warning("channel %s: subscribed again; messages may be lost", channel)
            else:
                subscribed.set_result(None)

        while actor.is_alive:
            try:
                async with subscription(self._client, channel, failures) as pubsub:
                    await self._deliver(pubsub, channel, actor, on_subscribed)
            except (RedisError, OSError) as error:
                if not subscribed.done() and not is_outage(error):
                    if isinstance(error, AuthenticationError):
                        raise ConfigError(f"channel {channel}: {rejection(error)}") from error
                    raise
                if not is_failing:
                    reason = rejection(error) or f"Redis is unreachable: {error}"
                    _logger.warning("channel %s: %s", channel, reason)
                failures += 1
                is_failing = True
                await asyncio.sleep(RETRY_S)

    async def _deliver(
        self, pubsub: PubSub, channel: str, actor: ActorRef[Any], on_subscribed: Callable[[], None]
    ) -> None:
        """Subscribe, and deliver messages to the actor until it stops.

        A server that hangs keeps its connections open. So after a silence the subscription is
        repeated: Redis confirms that, and unlike PING it needs no further permission.
        """
        limit_s = socket_timeout_s(self._client) or math.inf
        await pubsub.subscribe(channel)
        connection: Any = pubsub.connection
        connects = _Connects()
        connection.register_connect_callback(connects.note)
        silent_s = 0.0  # counted in reads, so that a blocked event loop is not taken for silence
        while actor.is_alive:
            message = await pubsub.get_message(timeout=READ_S)
            if message is None:
                silent_s += READ_S
                if silent_s >= QUIET_S + limit_s:
                    raise TimeoutError(f"no response in {limit_s:g} s")
                if silent_s == QUIET_S:
                    await pubsub.subscribe(channel)
                continue
            silent_s = 0.0
            if message["type"] == "message":
                actor.tell(ChannelMessage(channel, _value(message["data"])))
            # Redis has confirmed the subscription. That is news only on a new connection.
            elif connects.is_new:
                connects.is_new = False
                on_subscribed()

    async def publish(self, channel: str, value: Any) -> int:
        """Publish a value as JSON. Returns the number of subscribers."""
        return int(await self._client.publish(channel, served_json(value)))

    async def close(self) -> None:
        """Cancel all subscriptions."""
        await end_tasks(*(task for task, _ in self._listening.values()))
        await disconnect(self._client)


class _Connects:
    """Detects that redis-py has reconnected, which it does without an error."""

    is_new = True

    def note(self, _connection: object) -> None:
        self.is_new = True


def _value(data: bytes) -> Any:
    text = data.decode("utf-8", "replace")
    try:
        return json.loads(text)
    except ValueError, RecursionError:
        return text
