"""The Redis commands of the manual's how-to page work."""

import shlex

import pytest
from redis import Redis

from tests.examples.consumer_page import consuming

pytestmark = pytest.mark.full

CONSUME = (
    "holon consume prices.py --redis redis://localhost:6379 --stream orders --group shop "
    "--output prices --dlq orders.dead &"
)
ADD = """redis-cli XADD orders '*' data '{"name": "tea", "quantity": 2}'"""
READ = "redis-cli --raw XREAD BLOCK 0 STREAMS prices 0"
COMMANDS = [CONSUME, ADD, READ]


def test_an_order_in_the_stream_gets_its_price(start_redis):
    server = start_redis()
    # The server's package has no redis-cli, so redis-py sends the same words.
    client = Redis("127.0.0.1", server.port, socket_timeout=50, protocol=2)
    with client, consuming(CONSUME, 6379, server.port, "redis"):
        client.execute_command(*shlex.split(ADD)[1:])
        [(stream, [(_, fields)])] = client.execute_command(*shlex.split(READ)[2:])
    assert (stream, fields) == (b"prices", {b"data": b"7.0"})
