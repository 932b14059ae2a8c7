"""The Kafka command of the manual's how-to page works."""

import pytest

from tests.examples.consumer_page import consuming
from tests.integrations.kafka.conftest import Topics

pytestmark = pytest.mark.full

CONSUME = (
    "holon consume prices.py --kafka localhost:9092 --topic orders --group shop "
    "--output prices --dlq orders.dead &"
)
COMMANDS = [CONSUME]


async def test_an_order_in_the_topic_gets_its_price(broker):
    topics = Topics(broker.address)
    orders, prices = await topics.new(), await topics.new()  # other tests share the broker
    await topics.make(f"{orders}.dead")
    await topics.fill(orders, b'{"name": "tea", "quantity": 2}')
    line = CONSUME.replace("orders", orders).replace("prices ", f"{prices} ")
    with consuming(line.replace("shop", orders), 9092, int(broker.address.rpartition(":")[2])):
        await topics.until_committed(orders, group=orders, least=1)
    assert [record.value for record in await topics.read(prices)] == [b"7.0"]
