"""A shop that accepts orders over HTTP, bills them through Kafka, and serves receipts over gRPC.

`run.py` runs each component in separate processes.
"""

import asyncio
import json
import os

from aiokafka import AIOKafkaProducer
from redis.asyncio import Redis

from holon_actors import flow
from holon_actors.integrations.redis import RedisCache

PRICES = {"tea": 3.5, "cake": 4.0}
REDIS = os.environ["HOLON_REDIS_URL"]
KAFKA = os.environ["HOLON_KAFKA_BOOTSTRAP"]


redis = Redis.from_url(REDIS, decode_responses=True)  # connects on first use


@flow(idempotent=True)
async def order(name: str, item: str, quantity: int = 1) -> str:
    """Accept an order. When this returns, the order is stored in Kafka."""
    value = json.dumps({"name": name, "item": item, "quantity": quantity}).encode()
    async with AIOKafkaProducer(bootstrap_servers=KAFKA) as producer:
        await producer.send_and_wait("orders", value, key=name.encode())
    return name


async def look_up(item: str) -> float:
    """Look up a price. This is slow, so Redis caches the result for all processes."""
    await asyncio.sleep(0.1)
    return PRICES[item]


price = RedisCache(url=REDIS, ttl=60.0).wrap(flow(look_up, pure=True))


@flow
async def bill(name: str, item: str, quantity: int) -> None:
    """Compute the total of an order. Running this twice produces the same receipt."""
    await redis.set(f"receipt:{name}", quantity * await price(item))


@flow
async def receipt(name: str) -> float | None:
    """Return the total of an order, or None if it has not been billed yet."""
    found = await redis.get(f"receipt:{name}")
    return None if found is None else float(found)
