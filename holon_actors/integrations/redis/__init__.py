"""Redis: stream consumers, a shared cache, rate limits, locks and pub/sub."""

from holon_actors.integrations.consuming.consumer import ConsumerStuck
from holon_actors.integrations.consuming.letters import DeadLetter, LetterNotFound
from holon_actors.integrations.redis.cache import RedisCache
from holon_actors.integrations.redis.consumer import RedisStreamConsumer
from holon_actors.integrations.redis.dead_letters import RedisDeadLetters
from holon_actors.integrations.redis.lock import LockLost, RedisLock
from holon_actors.integrations.redis.pubsub import ChannelMessage, RedisPubSub
from holon_actors.integrations.redis.store import RedisStore

__all__ = [
    "ChannelMessage",
    "ConsumerStuck",
    "DeadLetter",
    "LetterNotFound",
    "LockLost",
    "RedisCache",
    "RedisDeadLetters",
    "RedisLock",
    "RedisPubSub",
    "RedisStore",
    "RedisStreamConsumer",
]
