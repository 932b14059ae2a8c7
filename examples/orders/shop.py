"""The parts of a shop: orders come in over HTTP, go through Kafka, and receipts leave over gRPC.

`run.py` starts each part in processes of its own.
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


redis = Redis.from_url(REDIS, decode_responses=True)  # it connects when it is used


@flow(idempotent=True)
async def order(name: str, item: str, quantity: int = 1) -> str:
    """Take an order. Once this returns, Kafka has it."""
    value = json.dumps({"name": name, "item": item, "quantity": quantity}).encode()
    async with AIOKafkaProducer(bootstrap_servers=KAFKA) as producer:
        await producer.send_and_wait("orders", value, key=name.encode())
    return name


async def look_up(item: str) -> float:
    """Return a price, which takes a while. Redis keeps it for all processes."""
    await asyncio.sleep(0.1)
    return PRICES[item]


price = RedisCache(url=REDIS, ttl=60.0).wrap(flow(look_up, pure=True))


@flow
async def bill(name: str, item: str, quantity: int) -> None:
    """Work out what an order costs. If it runs twice, the receipt is the same."""
    await redis.set(f"receipt:{name}", quantity * await price(item))


@flow
async def receipt(name: str) -> float | None:
    """Return what an order costs, or None if that is not known yet."""
    found = await redis.get(f"receipt:{name}")
    return None if found is None else float(found)
