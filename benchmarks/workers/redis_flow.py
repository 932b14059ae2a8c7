"""A flow on a Redis stream, beside FastStream.

redis-flow: entries per second of the consumer's CPU time, including its start and stop. The server
is Valkey in another process. Each consumer reads a full stream in a group, doubles each number,
adds the results to another stream and acknowledges the entries.
"""

import asyncio
import os
import time

from redis.asyncio import Redis

from benchmarks.workers._queues import BROKER, valkey
from benchmarks.workers._serve import on_loop, options, serve
from benchmarks.workers.kafka_flow import CONCURRENCY, double
from holon_actors import flow
from holon_actors.integrations.redis import RedisStreamConsumer


async def _with_holon(url: str, count: int) -> None:
    settings = {"url": url, "stream": "in", "group": "g", "output": "out"}
    async with RedisStreamConsumer(flow=flow(double), **settings) as consumer:  # type: ignore[arg-type]
        while consumer.counts["done"] < count:  # noqa: ASYNC110  # there is no event to wait for
            await asyncio.sleep(0.01)


async def _with_faststream(url: str, count: int) -> None:
    from faststream.redis import RedisBroker, StreamSub

    broker, done = RedisBroker(url, logger=None), []

    def handle(x: int) -> int:
        done.append(x)
        return double(x)

    stream = StreamSub("in", group="g", consumer="c", max_records=100)
    broker.subscriber(stream=stream, max_workers=CONCURRENCY)(
        broker.publisher(stream="out")(handle)
    )
    async with broker:
        await broker.start()
        while len(done) < count:  # noqa: ASYNC110
            await asyncio.sleep(0.01)


async def throughput(count: int) -> float:
    """Entries per second of CPU time."""
    is_peer = "faststream" in options()
    if is_peer:
        import faststream.redis  # noqa: F401  # before the clock starts
    with valkey():
        url = os.environ[BROKER]
        async with Redis.from_url(url) as client, client.pipeline(transaction=False) as filling:
            filling.xgroup_create("in", "g", id="0", mkstream=True)
            for number in range(count):
                filling.xadd("in", {"__data__" if is_peer else "data": number})
            await filling.execute()
        began = time.process_time()
        await (_with_faststream if is_peer else _with_holon)(url, count)
        return count / (time.process_time() - began)


if __name__ == "__main__":
    serve({"redis-flow": on_loop(throughput)})
