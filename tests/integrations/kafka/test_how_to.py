"""The Kafka commands of the manual's how-to pages work."""

import io
import json

import fastavro
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from tests.examples.consumer_page import consuming
from tests.integrations.kafka.conftest import Topics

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
    with consuming(line.replace("shop", orders), 9092, int(broker.address.rpartition(":")[2])):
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


async def test_paid_orders_get_their_customers_key_after_an_outage_of_the_registry(broker):
    outage = [503] * 8

    async def schema(request):
        status = outage.pop() if outage else 200
        return web.json_response({"schema": json.dumps(ENVELOPE)}, status=status)

    registry = web.Application()
    registry.router.add_get("/schemas/ids/7", schema)
    topics = Topics(broker.address)
    await topics.make("db.orders", "paid", "billing.dead", partitions=1)
    unknown = change("c", None, "paid", schema_id=8)
    updates = change("u", "new", "paid"), change("u", "paid", "paid")
    await topics.fill(
        "db.orders", change("c", None, "new"), *updates, change("d", "paid", None), None, unknown
    )
    async with TestServer(registry) as server:
        with consuming(READ_CHANGES, 9092, broker.port, "read-avro-change-events", server.port):
            await topics.until_committed("db.orders", group="billing", least=6)
    (paid,) = await topics.read("paid")
    assert paid.key == b"ada"
    assert json.loads(paid.value) == {"id": 1, "customer": "ada", "status": "paid"}
    assert [letter.value for letter in await topics.read("billing.dead")] == [unknown]
