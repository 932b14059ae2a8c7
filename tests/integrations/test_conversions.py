"""`decode`, `encode`, `split` and `output_key`, and messages that keep failing, for any broker."""

import asyncio
import json
import threading
import zlib
from datetime import date

import aiohttp
import httpx
import pytest
from pydantic import BaseModel, Field

from holon_actors import ConfigError, current_call, flow
from holon_actors.integrations.consuming import intake
from holon_actors.integrations.consuming.serializers import Serializers
from holon_actors.serving.idempotency import MemoryStore
from tests.actors.kit import virtual
from tests.integrations.scripted_broker import Broker, ScriptedConsumer
from tests.support.waiting import until


class Line(BaseModel):
    day: date
    shop: str = Field("unknown", exclude=True)


async def same(value):
    return value


async def doubled(number: int) -> int:
    return 2 * number


def consumer_of(broker, function, timeout=30, **options):
    consumer = ScriptedConsumer(broker, function, timeout=timeout)
    defaults = {"decode": None, "encode": None, "split": False}
    consumer._settings = consumer._settings.with_conversions("Consumer", **defaults | options)
    return consumer


async def settled_by(broker, function, **options):
    count = len(broker.new)
    async with consumer_of(broker, function, **options):
        await until(lambda: len(broker.settled) == count)
    return sorted(broker.settled, key=lambda settled: settled.message.place)


async def test_a_decoded_value_is_validated_and_a_sync_function_runs_in_a_thread():
    def decode(value):
        assert threading.current_thread() is not threading.main_thread()
        return next(iter(value.decode().split()))

    valid, invalid, empty = await settled_by(
        Broker(b"4 kg", b"x", b""), doubled, decode=decode, encode=hex
    )
    assert valid.outputs == [(b"0x8", None)]
    assert "FlowInputError" in invalid.reason
    assert invalid.message.content == b"x"
    assert "StopIteration" in empty.reason


@pytest.mark.parametrize("side", ["decode", "encode"])
@pytest.mark.parametrize("hangs", [False, True])
@virtual
async def test_an_outage_repeats_only_its_function_and_counts_no_attempt(side, hangs):
    runs = []
    is_down = True

    async def convert(value):
        if is_down:
            await asyncio.sleep(3600 if hangs else 0)
            raise ConnectionError("no registry")
        return "1"

    @flow(idempotent=False)
    async def pay(amount: int) -> int:
        runs.append(amount)
        return amount

    broker = Broker(b"1")
    async with consumer_of(broker, pay, timeout=0.05, **{side: convert}) as consumer:
        await until(lambda: f"{side} raised" in str(consumer.why_not_ready), within_s=100)
        is_down = False
        await until(lambda: broker.settled and consumer.ready, within_s=100)
    assert runs == [1]
    assert consumer.counts == {"done": 1, "failed": 0, "dead": 0}


async def test_a_stop_during_an_outage_of_decode_uses_up_no_attempt():
    async def decode(value):
        raise ConnectionError

    broker = Broker(b"1")
    (message,) = broker.new
    async with consumer_of(broker, flow(doubled, idempotent=False), decode=decode) as consumer:
        await until(lambda: message.outages)
        assert await consumer.drain() == 0
    assert not message.has_started


async def test_a_split_writes_all_items_or_none():
    broker = Broker(b"[1, 2]", b"[]", b'[1, "x"]', b'"12"', None)
    broker.new[-1].key = b"gone"
    both, empty, partly, text, tombstone = await settled_by(
        broker, same, split=True, decode=json.loads, encode=hex, output_key=str
    )
    assert both.outputs == [(b"0x1", b"1"), (b"0x2", b"2")]
    assert empty.outputs == []
    assert partly.outputs is None
    assert "encode raised TypeError" in partly.reason
    assert "needs a list, not str" in text.reason
    assert tombstone.outputs == [(None, b"gone")]


@pytest.mark.parametrize("headers", [{}, {"idempotency-key": "once"}])
@pytest.mark.parametrize("is_encoded", [False, True])
async def test_the_functions_get_the_declared_type_also_from_the_store(headers, is_encoded):
    runs = []

    async def lines(line: Line) -> list[Line]:
        runs.append(line)
        return [line, {"day": line.day, "shop": "south"}]

    broker = Broker(*[b'{"day": "2024-03-01", "shop": "north"}'] * 2)
    for message in broker.new:
        message.headers = headers
        message.key = b"in order"
    options = {"decode": Line.model_validate_json, "output_key": lambda line: line.shop}
    if is_encoded:
        options["encode"] = lambda line: json.dumps({"day": line.day.isoformat()})
    for settled in await settled_by(broker, lines, split=True, **options):
        assert settled.reason is None
        assert settled.outputs == [(b'{"day": "2024-03-01"}', key) for key in (b"north", b"south")]
    assert len(runs) == (1 if headers else 2)


async def test_members_with_and_without_the_options_read_each_others_stored_results():
    async def parse(line: Line) -> Line:
        return line

    for order in ([None, repr], [repr, None]):
        store = MemoryStore(asyncio.get_running_loop().time)
        for encode in order:
            broker = Broker(b'{"day": "2024-03-01"}')
            broker.new[0].headers = {"idempotency-key": "once"}
            consumer = consumer_of(broker, parse, encode=encode)
            consumer._store = store
            async with consumer:
                await until(lambda broker=broker: broker.settled)
            (settled,) = broker.settled
            if encode is None:
                assert json.loads(settled.result) == {"day": "2024-03-01"}
            else:
                assert settled.outputs[0].value.startswith(b"Line(day=datetime.date(")


@pytest.mark.parametrize(
    ("client", "content", "written"),
    [
        ({"value_deserializer": zlib.decompress}, zlib.compress(b"2"), (b"4", b"k")),
        ({"value_deserializer": json.loads}, b"0", (b"0", b"k")),
        ({"value_serializer": zlib.compress}, b"2", (zlib.compress(b"4"), b"k")),
        ({"value_serializer": lambda value: json.dumps([value]).encode()}, b"2", (b"[4]", b"k")),
        ({"key_deserializer": bytes.decode}, b"2", (b"4", b"k")),
        ({"key_deserializer": bytes.upper}, b"2", (b"4", b"K")),
        ({"key_serializer": str.encode}, b"2", (b"4", b"k")),
        ({"key_serializer": bytes.upper}, b"2", (b"4", b"K")),
        ({"key_deserializer": bytes.hex, "key_serializer": str.encode}, b"2", (b"4", b"6b")),
    ],
)
async def test_the_serializers_of_a_client_apply_to_input_and_result(client, content, written):
    broker = Broker(content)
    broker.new[0].key = b"k"
    (settled,) = await settled_by(broker, doubled, serializers=Serializers.of(client))
    assert settled.outputs == [written]


def test_an_option_that_cannot_work_is_rejected():
    with pytest.raises(ConfigError, match="must be a function"):
        consumer_of(Broker(), same, decode="avro")
    with pytest.raises(ConfigError, match="replaces the client's value_serializer"):
        consumer_of(
            Broker(), same, encode=str, serializers=Serializers.of({"value_serializer": str})
        )


@pytest.mark.parametrize(
    ("options", "invalid_count"),
    [({"halts": True}, 1), ({"halts": False, "concurrency": 1}, 1), ({"halts": False}, 6)],
)
@virtual
async def test_a_consumer_in_which_nothing_can_run_says_so_until_that_ends(
    options, invalid_count, caplog, monkeypatch
):
    monkeypatch.setattr(intake, "PARKED_MAX", 2)
    broker = Broker(*[b"x"] * invalid_count)
    messages = list(broker.new)
    async with ScriptedConsumer(broker, doubled, letters=None, **options) as consumer:
        await until(lambda: "nothing can run" in str(consumer.why_not_ready))
        await asyncio.sleep(0.2)
        assert caplog.text.count("nothing can run") == 1
        for message in messages:
            message.content = b"1"
        await until(lambda: consumer.ready and len(broker.settled) == invalid_count)


@pytest.mark.parametrize(
    ("error", "is_retried"),
    [
        (ConnectionRefusedError(), True),
        (httpx.ConnectError("refused"), True),
        (httpx.ReadTimeout("silent"), True),
        (httpx.RemoteProtocolError("disconnected"), True),
        (aiohttp.ServerDisconnectedError(), True),
        (httpx.UnsupportedProtocol("ftp"), False),
        (httpx.DecodingError("no gzip"), False),
        (aiohttp.InvalidURL("::"), False),
        (KeyError("schema"), False),
        (ValueError("no magic byte"), False),
    ],
    ids=lambda value: type(value).__name__ if isinstance(value, Exception) else None,
)
@virtual
async def test_only_an_error_of_the_network_is_an_outage(error, is_retried):
    errors = [error]

    async def decode(value):
        if errors:
            raise errors.pop()
        return 1

    (settled,) = await settled_by(Broker(b"1"), doubled, decode=decode)
    assert (settled.reason is None) == is_retried


async def test_each_function_sees_the_key_and_headers_of_its_own_message():
    def describe(_):
        return f"{current_call().key.decode()}/{current_call().headers['shop']}"

    broker = Broker(b"1", b"2")
    for message, name in zip(broker.new, "ab", strict=True):
        message.key = name.encode()
        message.headers = {"shop": name.upper()}
    first, second = await settled_by(
        broker,
        same,
        decode=describe,
        encode=lambda text: text + describe(text),
        output_key=describe,
    )
    assert first.outputs == [(b"a/Aa/A", b"a/A")]
    assert second.outputs == [(b"b/Bb/B", b"b/B")]


class Receipt:
    """A class that no codec of Holon's can store."""

    def __init__(self, amount):
        self.amount = amount


@pytest.mark.parametrize("chooses_key", [False, True])
async def test_a_result_that_cannot_be_stored_is_written_again_for_its_idempotency_key(chooses_key):
    charged = []

    async def charge(amount: int) -> list[Receipt]:
        charged.append(amount)
        return [Receipt(amount), Receipt(amount + 1)]

    def encode(receipt):
        return b"\xff%d" % receipt.amount

    broker = Broker(b"5", b"5")
    for message, key in zip(broker.new, (b"a", b"b"), strict=True):
        message.key = key
        message.headers = {"idempotency-key": "order-1"}
    output_key = (lambda receipt: "chosen") if chooses_key else None
    outcomes = await settled_by(broker, charge, encode=encode, split=True, output_key=output_key)
    assert charged == [5]
    for settled in outcomes:
        key = b"chosen" if chooses_key else settled.message.key
        assert settled.outputs == [(b"\xff5", key), (b"\xff6", key)]


async def test_a_result_with_neither_key_nor_value_becomes_a_dead_letter():
    broker = Broker(b"1", b"2")
    broker.new[1].key = b"k"
    serializers = Serializers.of({"value_serializer": lambda value: None})
    keyless, tombstone = await settled_by(broker, same, serializers=serializers)
    assert "needs a key or a value" in keyless.reason
    assert tombstone.outputs == [(None, b"k")]
