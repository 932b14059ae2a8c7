"""What a client sees of an exception within a result."""

import re
from collections.abc import Iterator

import pytest

from holon_actors import NotFound, flow, flows
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.integrations.http import HttpClient, HttpServer
from tests.integrations.http.kit import serving

pytestmark = pytest.mark.system

CURRENCIES = ["EUR", "XXX", "", "GBP"]


@flow
def rate(currency: str) -> float:
    if currency == "XXX":
        raise NotFound("no such currency")
    if currency == "GBP":
        raise ConnectionError("502 for api_key=secret")
    return 1.25


rates = flows.map((flows.validate(bool, "is blank") | rate).result())


def each_rate(currencies: list[str]) -> Iterator[object]:
    yield from rates(currencies)


def check(sent, log):
    text = str(sent)
    assert all(part in text for part in ("1.25", "no such currency", "is blank"))
    assert "secret" not in text
    (instance,) = re.findall(r"urn:uuid:[-\w]+", text)
    assert instance in log
    assert "api_key=secret" in log


@pytest.mark.parametrize("protocol", [(HttpServer, HttpClient), (GrpcServer, GrpcClient)])
async def test_only_a_rejection_keeps_its_text(protocol, caplog):
    server_class, client_class = protocol
    server = server_class(flows={"rates": rates, "each_rate": each_rate})
    async with server, client_class(server.address) as client:
        for key in None, "k", "k":
            check(await client.call("rates", CURRENCIES, idempotency_key=key), caplog.text)
        check([item async for item in client.stream("each_rate", CURRENCIES)], caplog.text)


@flow(durable=True)
async def report(currencies: list[str]) -> list[object]:
    results = await step(currencies)
    flows.emit(results)
    return results


@flow
async def step(currencies: list[str]) -> list[object]:
    return rates(currencies)


async def test_the_same_holds_for_the_result_and_the_output_of_a_job(caplog):
    async with serving([report], store=":memory:") as send:
        path = (await send("POST /report", json=CURRENCIES)).headers["Location"]
        check((await send(f"GET {path}/stream")).body, caplog.text)
        check((await send(f"GET {path}")).body, caplog.text)
