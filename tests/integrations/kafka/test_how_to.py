"""The Kafka commands of the manual's how-to pages work."""

import asyncio
import io
import json

import fastavro
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from tests.examples.consumer_page import consuming
from tests.integrations.kafka.conftest import Topics
from tests.support.ports import free_ports
from tests.support.waiting import until

pytestmark = pytest.mark.full

CONSUME = (
    "holon consume prices.py --kafka localhost:9092 --topic orders --group shop "
    "--output prices --dlq orders.dead &"
)
READ_CHANGES = (
    "holon consume changes.py --kafka localhost:9092 --topic db.orders --group billing "
    "--decode from_avro --split --output-key customer_of --output paid --dlq billing.dead &"
)
COMMANDS = [CONSUME, READ_CHANGES]
COLUMNS = {"id": "long", "customer": "string", "status": "string", "note": "string"}
ROW = {
    "type": "record",
    "name": "Value",
    "fields": [{"name": name, "type": kind} for name, kind in COLUMNS.items()],
}
ENVELOPE = {
    "type": "record",
    "name": "Envelope",
    "fields": [
        {"name": "before", "type": ["null", ROW]},
        {"name": "after", "type": ["null", "Value"]},
        {"name": "op", "type": "string"},
    ],
}


async def test_an_order_in_the_topic_gets_its_price(broker):
    topics = Topics(broker.address)
    orders, prices = await topics.new(), await topics.new()  # other tests share the broker
    await topics.make(f"{orders}.dead")
    await topics.fill(orders, b'{"name": "tea", "quantity": 2}')
    line = CONSUME.replace("orders", orders).replace("prices ", f"{prices} ")
    with consuming(line.replace("shop", orders), 9092, broker.port, "kafka"):
        await topics.until_committed(orders, group=orders, least=1)
    assert [record.value for record in await topics.read(prices)] == [b"7.0"]


def change(op, before, after, schema_id=7):
    """Return an event of Debezium, given the old and the new status of an order."""
    event = {"op": op, "before": None, "after": None}
    for name, status in (("before", before), ("after", after)):
        if status is not None:
            event[name] = {"id": 1, "customer": "ada", "status": status, "note": ""}
    body = io.BytesIO()
    fastavro.schemaless_writer(body, ENVELOPE, event)
    return b"\0" + schema_id.to_bytes(4) + body.getvalue()


def make_registry(starting_count=0):
    """Return a registry with the schema 7, whose first responses are 503."""
    statuses = [503] * starting_count

    async def schema(request):
        if statuses:
            return web.Response(status=statuses.pop(), text="starting")
        if request.match_info["id"] != "7":
            return web.json_response({"error_code": 40403, "message": "not found"}, status=404)
        return web.json_response({"schema": json.dumps(ENVELOPE)})

    registry = web.Application()
    registry.router.add_get("/schemas/ids/{id}", schema)
    return registry


async def drop_connections(port, count):
    """Close so many connections without a response, as the port of a stopped container does."""
    dropped = []

    def drop(reader, writer):
        writer.close()
        dropped.append(writer)

    async with await asyncio.start_server(drop, "127.0.0.1", port):
        await until(lambda: len(dropped) >= count, within_s=60)


async def test_paid_orders_get_their_customers_key_though_the_registry_restarts(broker):
    topics = Topics(broker.address)
    await topics.make("db.orders", "paid", "billing.dead", partitions=1)
    unknown = change("c", None, "paid", schema_id=8)
    await topics.fill("db.orders", unknown)
    (port,) = free_ports(1)
    with consuming(READ_CHANGES, 9092, broker.port, "how-to/read-avro-change-events", port):
        async with TestServer(make_registry(), port=port):
            await topics.until_committed("db.orders", group="billing", least=1)
        updates = change("u", "new", "paid"), change("u", "paid", "paid")
        deletion = change("d", "paid", None), None
        await topics.fill("db.orders", change("c", None, "new"), *updates, *deletion)
        # The client tries each request three times, so both faults reach the consumer.
        await drop_connections(port, count=20)
        async with TestServer(make_registry(starting_count=20), port=port):
            await topics.until_committed("db.orders", group="billing", least=6)
    (paid,) = await topics.read("paid")
    assert paid.key == b"ada"
    assert json.loads(paid.value) == {"id": 1, "customer": "ada", "status": "paid"}
    assert [letter.value for letter in await topics.read("billing.dead")] == [unknown]
