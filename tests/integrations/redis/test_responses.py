"""A `Response` in a real Redis: under an idempotency key, and from `memoize`."""

from __future__ import annotations

import asyncio
from itertools import count

import pytest

from holon_actors import flows
from holon_actors.integrations.http import Response
from holon_actors.integrations.redis import RedisStore
from tests.integrations.http.kit import serving
from tests.integrations.test_responses import numbered


@pytest.fixture
async def store(redis_url, request):
    made = RedisStore(redis_url, prefix=request.node.name)
    yield made
    await made.close()


async def test_another_server_replays_status_and_cookies(store):
    numbers = count()
    served = {"/log_in": lambda: numbered(next(numbers), True)}
    for _ in range(2):
        async with serving(served, idempotency_store=store) as send:
            reply = await send("POST /log_in", headers={"Idempotency-Key": "k"})
        assert (reply.status, reply.body, reply.headers["Set-Cookie"][:5]) == (201, 0, "id=0;")


@pytest.mark.parametrize(("cookies", "expected"), [(False, [0, 0, 0]), (True, [0, 1, 2])])
async def test_a_store_keeps_a_response_unless_it_has_cookies(store, cookies, expected):
    numbers = count()

    async def log_in(name: str) -> Response[int]:
        return numbered(next(numbers), cookies)

    cached = flows.memoize(flows.flow(log_in, name="log_in"), store=store)
    found = [*await asyncio.gather(cached("a"), cached("a")), await cached("a")]
    assert sorted(found, key=lambda each: each.value) == [numbered(n, cookies) for n in expected]
