"""A stream that a flow returns has the context variables as the flow has left them."""

from contextlib import contextmanager
from contextvars import ContextVar

import pytest

from holon_actors import Engine, ErrorRecovery, flow, resource
from holon_actors.integrations.http import Response, StreamingResponse
from tests.integrations.http.kit import in_process

tenant = ContextVar("tenant", default="public")


def read_rows():
    yield tenant.get()


async def read_rows_async():
    yield tenant.get()


@contextmanager
def as_admin():
    token = tenant.set("admin")
    try:
        yield
    finally:
        tenant.reset(token)


@resource(scope="call")
def session():
    yield


@resource(scope="call")
def admin_session():
    with as_admin():
        yield


STREAMS = {
    "generator": read_rows,
    "async generator": read_rows_async,
    "sync content": lambda: StreamingResponse(read_rows()),
    "async content": lambda: StreamingResponse(read_rows_async()),
    "in a response": lambda: Response(StreamingResponse(read_rows()), status=201),
}
with_each_engine = pytest.mark.parametrize("resources", [[], [session]], ids=["plain", "scoped"])


async def read_tenants(served, names, headers=None, **options):
    async with Engine(**options) as engine, in_process({"rows": served}, engine=engine) as http:
        responses = [await http.post("/rows", json=name, headers=headers) for name in names]
    return [response.text.strip('"\n') for response in responses]


@with_each_engine
@pytest.mark.parametrize("kind", STREAMS)
@pytest.mark.parametrize("place", ["loop", "thread", "last stage in a thread"])
async def test_a_stream_has_the_tenant_of_its_own_call(place, kind, resources):
    def export(name: str):
        stream = STREAMS[kind]()
        if name:
            tenant.set(name)
        return stream

    async def pass_on(name: str):
        return name

    async def export_async(name: str):
        return export(name)

    served = {
        "loop": flow(export_async),
        "thread": flow(export, isolation="thread"),
        "last stage in a thread": flow(pass_on) | flow(export, isolation="thread"),
    }
    assert await read_tenants(served[place], ["acme", ""], resources=resources) == [
        "acme",
        "public",
    ]


@with_each_engine
@pytest.mark.parametrize("isolation", ["loop", "thread"])
async def test_a_stream_does_not_keep_the_rights_of_a_block_that_has_ended(isolation, resources):
    @flow(isolation=isolation)
    async def open_stream():
        return StreamingResponse(read_rows())

    @flow
    async def export(name: str):
        tenant.set(name)
        with as_admin():
            return await open_stream()

    assert await read_tenants(export, ["acme"], resources=resources) == ["acme"]


async def test_a_stream_does_not_keep_the_rights_of_a_resource():
    assert await read_tenants(lambda _: read_rows(), [""], resources=[admin_session]) == ["public"]


async def test_a_stream_has_the_variables_of_the_last_attempt_also_under_a_key():
    attempts = []

    def export(name: str):
        attempts.append(name)
        tenant.set(f"{name}-{len(attempts)}")
        if len(attempts) == 1:
            raise OSError("no database")
        return read_rows()

    recovery = ErrorRecovery(max_retries=1, delay=0.0)
    headers = {"Idempotency-Key": "key"}
    assert await read_tenants(export, ["acme"], headers, error_recovery=recovery) == ["acme-2"]
