"""The flow of the table, with its result as a stream that it returns only during the drain."""

import asyncio

from holon_actors import flow
from holon_actors.integrations.http import StreamingResponse
from tests.conformance.stops import served

PIECE_SIZE = 100_000


async def _split_later(text: str, seconds: float):
    await asyncio.sleep(seconds)
    for start in range(0, len(text), PIECE_SIZE):
        yield text[start : start + PIECE_SIZE]


@flow(idempotent=False)
async def work(journal: str, seconds: float, result_size: int, padding: str) -> StreamingResponse:
    flow_s = min(seconds, 0.5)
    text = await served.work(journal, flow_s, result_size, padding)
    return StreamingResponse(_split_later(text, seconds - flow_s))
