"""Messages between actors and Redis channels."""

from __future__ import annotations

import asyncio
import json
import logging
from dataclasses import dataclass
from typing import Any

from holon_actors.actors import ActorRef, register_message
from holon_actors.errors import ConfigError
from holon_actors.integrations.closing import ClosedByBlock
from holon_actors.integrations.consuming.ending import end_tasks
from holon_actors.integrations.redis.connection import connect, disconnect, error_kinds
from holon_actors.typed_values.served_values import served_json

__all__ = ["ChannelMessage", "RedisPubSub"]

AWAY_S = 0.5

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
    """

    def __init__(self, *, url: str) -> None:
        self._client = connect(url, "RedisPubSub")
        if not hasattr(self._client, "pubsub"):  # a cluster, and redis-py before 7: ask one node
            self._client = connect(url.replace("+cluster", "", 1), "RedisPubSub")
        self._listening: dict[str, asyncio.Task[None]] = {}

    async def subscribe(self, channel: str, actor: ActorRef[Any]) -> None:
        """Send each new message of a channel to an actor, as a `ChannelMessage`. Raises the error
        of Redis if it rejects the subscription, and `ConfigError` if it rejects the login.
        """
        name = f"{channel}\0{actor.address}"
        if name in self._listening:
            return
        loop = asyncio.get_running_loop()
        subscribed = loop.create_future()
        task = self._listening[name] = loop.create_task(self._listen(channel, actor, subscribed))
        task.add_done_callback(lambda _: self._listening.pop(name, None))
        await asyncio.wait([task, subscribed], return_when=asyncio.FIRST_COMPLETED)
        if task.done() and not task.cancelled():
            task.result()

    async def _listen(
        self, channel: str, actor: ActorRef[Any], subscribed: asyncio.Future[None]
    ) -> None:
        from redis.exceptions import AuthenticationError  # noqa: PLC0415  # an extra

        while actor.is_alive:
            try:
                async with self._client.pubsub() as found:
                    await found.subscribe(channel)
                    while actor.is_alive:
                        message = await found.get_message(timeout=1.0)
                        if not subscribed.done():
                            subscribed.set_result(None)
                        if message is not None and message["type"] == "message":
                            actor.tell(ChannelMessage(channel, _value(message["data"])))
            except error_kinds() as error:
                if isinstance(error, AuthenticationError) and not subscribed.done():
                    text = f"channel {channel}: Redis rejected the login: {error}"
                    raise ConfigError(text) from error
                _logger.warning("channel %s: Redis is unreachable: %s", channel, error)
                await asyncio.sleep(AWAY_S)

    async def publish(self, channel: str, value: Any) -> int:
        """Publish a value as JSON. Returns the number of subscribers."""
        return int(await self._client.publish(channel, served_json(value)))

    async def close(self) -> None:
        """Cancel all subscriptions."""
        await end_tasks(*self._listening.values())
        await disconnect(self._client)


def _value(data: bytes) -> Any:
    text = data.decode("utf-8", "replace")
    try:
        return json.loads(text)
    except (ValueError, RecursionError):
        return text
