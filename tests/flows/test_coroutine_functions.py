"""What `inspect` and `asyncio` report about a flow."""

import asyncio
import inspect
import pickle
from functools import partial, wraps
from types import MethodType

import pytest

from holon_actors import flow, flows


@flow
async def fetch(url: str, retries: int = 0) -> str:
    return url


@flow
def parse(text: str) -> str:
    return text


class Client:
    async def get(self, url):
        return url

    def cached(self, url):
        return url


async def lines(text):
    yield text


ASYNC = {
    "function": fetch,
    "copy": fetch.with_meta(name="other"),
    "pipe": parse | fetch,
    "unpickled pipe": pickle.loads(pickle.dumps(parse | fetch)),
    "retry": fetch.retry(2),
    "waiting stage around a sync function": parse.throttle(1),
    "child": flows.child(parse),
    "sleep": flows.sleep(1),
    "event": flows.wait_for_event("go"),
    "flow of a method": flow(Client().get),
    "flow of a partial": flow(partial(Client.get, None)),
    "partial of a flow": partial(fetch, retries=1),
    "partial of a pipe": partial(parse | fetch),
    "bound flow": MethodType(fetch, "url"),
}
SYNC = {
    "function": parse,
    "pipe": parse | parse,
    "flow of a method": flow(Client().cached),
    "partial of a flow": partial(parse),
    "async generator": flow(lines),
    "sync wrapper": wraps(fetch)(lambda url: url),
    "class": type(fetch),
}
DEPRECATED_IN_3_14 = pytest.mark.filterwarnings("ignore:'asyncio.iscoroutinefunction' is deprec")


@DEPRECATED_IN_3_14
@pytest.mark.parametrize("name", ASYNC)
def test_an_async_flow_is_a_coroutine_function(name):
    assert inspect.iscoroutinefunction(ASYNC[name])
    assert asyncio.iscoroutinefunction(ASYNC[name])


@DEPRECATED_IN_3_14
@pytest.mark.parametrize("name", SYNC)
def test_what_returns_no_coroutine_is_no_coroutine_function(name):
    assert not inspect.iscoroutinefunction(SYNC[name])
    assert not asyncio.iscoroutinefunction(SYNC[name])


def test_an_async_flow_keeps_the_name_and_signature_of_its_function():
    assert fetch.__name__ == "fetch"
    assert str(inspect.signature(fetch)) == "(url: str, retries: int = 0) -> str"
    assert list(inspect.signature(parse | fetch).parameters) == ["args", "kwargs"]


def test_an_async_flow_that_is_a_resource_is_awaited():
    @flows.resource
    @flow
    async def token():
        return "secret"

    @flow
    async def read(value=flows.needs(token)):  # noqa: B008
        return value

    assert asyncio.run(read()) == "secret"
