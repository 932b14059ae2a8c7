"""Inputs that can be read only once, and combinators around generators."""

import asyncio
import csv
import functools
import io
import pickle
import threading
import tracemalloc
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

import pytest
from pydantic import BaseModel

from holon_actors import Args, ConfigError, Engine, FlowTimeout, flow, flows
from holon_actors.flows import FlowInputError
from holon_actors.flows.clock import using_clock
from holon_actors.flows.read_once import search
from holon_actors.flows.read_once.iterators import ITEMS_MAX
from holon_actors.runtime import ErrorRecovery
from holon_actors.typed_values.files import FileResponse, UploadFile
from tests.support.flow_clock import FakeClock

LINES = [b"a\n", b"b\n", b"c\n"]


@dataclass(frozen=True)
class Box:
    rows: Any


class Model(BaseModel):
    rows: Iterable[bytes]


def lines():
    yield from LINES


INPUTS = {
    "generator": (lines, list),
    "iterator": (lambda: iter(LINES), list),
    "file": (lambda: io.BytesIO(b"".join(LINES)), list),
    "upload": (lambda: UploadFile(b"".join(LINES)), lambda upload: list(upload.file)),
    "nested": (lambda: {"in": (1, [lines()])}, lambda value: list(value["in"][1][0])),
    "dataclass": (lambda: Box(lines()), lambda box: list(box.rows)),
    "model": (lambda: Model(rows=LINES), lambda model: list(model.rows)),
}


def failing_once(read):
    failures = [ConnectionError()]

    def attempt(value):
        result = read(value)
        if failures:
            raise failures.pop()
        return result

    return attempt


def awaited(function):
    async def call(value):
        return function(value)

    return call


COMPOSITIONS = {
    "retry": lambda read, as_: flows.retry(as_(failing_once(read)), 1, delay=0),
    "fallback": lambda read, as_: flows.fallback(as_(failing_once(read)), read),
    "race": lambda read, as_: flows.race([as_(failing_once(read)), read]),
    "parallel": lambda read, as_: flows.parallel([as_(read), read]) | (lambda both: both[1]),
    "tap": lambda read, as_: flows.tap(as_(read)) | read,
    "validate": lambda read, as_: flows.validate(as_(read), "empty") | read,
    "when": lambda read, as_: flows.when(as_(read), read),
    "loop": lambda read, as_: flows.loop(flows.identity, as_(lambda v: not read(v))) | read,
    "engine": lambda read, as_: flow(as_(failing_once(read))),
}


@pytest.mark.parametrize("name", COMPOSITIONS)
@pytest.mark.parametrize("as_", [lambda function: function, awaited], ids=["sync", "async"])
async def test_each_reader_gets_the_whole_input(name, as_):
    recovery = ErrorRecovery(delay=0) if name == "engine" else None
    async with Engine(error_recovery=recovery) as engine:
        for kind, (make, read) in INPUTS.items():
            made = COMPOSITIONS[name](of_one(read), as_)
            assert await engine.execute(made, make()) == LINES, kind


def nested(value, depth):
    return nested([value], depth - 1) if depth else value


def innermost(value):
    while isinstance(value, list | dict | Box):
        value = value.rows if isinstance(value, Box) else value[-1]
    return value


HIDING_PLACES = {
    "after numbers": lambda items: [*range(2_000), items],
    "after fields": lambda items: {**dict.fromkeys(range(2_000)), -1: Box(items)},
    "after rows": lambda items: [*({"id": n} for n in range(50)), [items]],
    "deep": lambda items: nested(items, 30),
}


def read_hidden(value):
    found = innermost(value)
    return list(found.file if isinstance(found, UploadFile) else found)


@pytest.mark.parametrize("name", COMPOSITIONS)
@pytest.mark.parametrize("place", HIDING_PLACES)
async def test_each_reader_gets_the_whole_input_behind_other_data(name, place):
    recovery = ErrorRecovery(delay=0) if name == "engine" else None
    async with Engine(error_recovery=recovery) as engine:
        for kind in ("generator", "iterator", "file", "upload"):
            made = COMPOSITIONS[name](read_hidden, awaited)
            assert await engine.execute(made, HIDING_PLACES[place](INPUTS[kind][0]())) == LINES


def test_large_plain_data_is_retried_and_shared_as_it_is():
    rows = [{"id": n, "deep": nested(n, 9)} for n in range(100)]
    rows.append(rows)
    assert flows.retry(failing_once(id), delay=0)(rows) == id(rows)
    assert flows.parallel([id, id])(rows) == [id(rows)] * 2


async def test_a_batch_and_a_rate_limit_give_each_attempt_the_whole_input():
    def read_all(inputs: list[Iterable[bytes]]):
        return [list(each) for each in inputs]

    def read_all_failing_once():
        attempt = failing_once(read_all)

        def typed(inputs: list[Iterable[bytes]]):
            return attempt(inputs)

        return typed

    for make in (lines, lambda: LINES, lambda: iter(LINES), INPUTS["file"][0]):
        for made in (
            flows.batch(read_all_failing_once(), 2, 60).retry(1, delay=0),
            flows.batch(flows.retry(read_all_failing_once(), 1, delay=0), 2, 60),
            flows.rate_limit(failing_once(list), "100/s").retry(1, delay=0),
            flows.rate_limit(flows.retry(failing_once(list), 1, delay=0), "100/s"),
        ):
            assert await asyncio.gather(made(make()), made(make())) == [LINES, LINES]


def of_one(read):
    return lambda value: read(value)  # a function with one parameter


async def test_branches_read_an_async_generator_at_the_same_time():
    async def source():
        for line in LINES:
            await asyncio.sleep(0)
            yield line

    async def read(items):
        return [item async for item in items]

    assert await flows.parallel([read, read])(source()) == [LINES, LINES]


def test_a_reader_keeps_the_attributes_and_the_class_of_its_iterator():
    look = flows.retry(lambda rows: (isinstance(rows, csv.DictReader), rows.fieldnames, [*rows]))
    assert look(csv.DictReader(["a", "1"])) == (True, ["a"], [{"a": "1"}])


def test_a_file_that_is_written_is_not_rewound():
    out = io.StringIO()
    flows.parallel([lambda file: file.write("a"), lambda file: file.write("b")])(out)
    assert out.getvalue() == "ab"


def test_a_failed_source_fails_every_attempt():
    def broken():
        yield 1
        raise ConnectionError

    with pytest.raises(ConnectionError):
        flows.retry(list, 2, delay=0)(broken())


def test_items_beyond_the_limit_are_an_error_for_the_next_reader():
    with pytest.raises(FlowInputError, match="read only once"):
        flows.parallel([sum, sum])(n for n in range(ITEMS_MAX + 1))
    with pytest.raises(ConnectionError) as caught:
        flows.retry(failing_once(sum), delay=0)(n for n in range(ITEMS_MAX + 1))
    assert "not retried" in caught.value.__notes__[0]


def test_a_refilled_item_is_not_given_again():
    def refilled():
        row = [0]
        for row[0] in range(3):
            yield row

    with pytest.raises(FlowInputError, match="read only once"):
        flows.parallel([flows.map(sum), flows.map(sum)])(refilled())


@pytest.mark.slow
def test_a_long_stream_needs_constant_memory():
    tracemalloc.start()
    try:
        flows.retry(flows.reduce(lambda total, _: total, 0))(bytes(500) for _ in range(40_000))
        assert tracemalloc.get_traced_memory()[1] < 8_000_000
    finally:
        tracemalloc.stop()


def source_failing_at(at, kind):
    failures = [ConnectionError()]

    def numbers(count):
        for number in range(count):
            if number == at and failures:
                raise failures.pop()
            yield number

    async def numbers_async(count):
        for number in numbers(count):
            yield number

    source = flow(numbers_async if "async generator" in kind else numbers)
    return flow(awaited(int)) | source if "pipe" in kind else source


RECOVERIES = {
    "retry": lambda source: source.retry(1, delay=0),
    "fallback": lambda source: source.fallback(lambda count: range(count)),
    "on_error": lambda source: flow(source, on_error=lambda _: [0, 1, 2]),
    "engine": lambda source: source,
}


@pytest.mark.parametrize("name", RECOVERIES)
@pytest.mark.parametrize("kind", ["generator", "async generator", "pipe", "pipe, async generator"])
async def test_a_stream_is_started_again_only_before_its_first_item(name, kind):
    recovery = ErrorRecovery(delay=0) if name == "engine" else None
    async with Engine(error_recovery=recovery) as engine:
        early = engine.stream(RECOVERIES[name](source_failing_at(0, kind)), 3)
        assert [item async for item in early] == [0, 1, 2]
        late = engine.stream(RECOVERIES[name](source_failing_at(1, kind)), 3)
        assert await anext(late) == 0
        with pytest.raises(ConnectionError):
            await anext(late)


@pytest.mark.parametrize("name", sorted(RECOVERIES.keys() - {"engine"}))
async def test_a_generator_that_a_plain_function_returns_is_recovered(name):
    source = source_failing_at(0, "generator")
    async with Engine() as engine:
        items = engine.stream(RECOVERIES[name](flow(lambda count: source(count))), 3)
        assert [item async for item in items] == [0, 1, 2]


@pytest.mark.parametrize("name", sorted(RECOVERIES.keys() - {"engine"}))
async def test_an_async_generator_that_a_plain_function_returns_is_recovered(name):
    early, late = (source_failing_at(at, "async generator") for at in (0, 1))
    items = RECOVERIES[name](flow(lambda count: early(count)))(3)
    assert [item async for item in items] == [0, 1, 2]
    items = RECOVERIES[name](flow(lambda count: late(count)))(3)
    assert await anext(items) == 0
    with pytest.raises(ConnectionError):
        await anext(items)


@pytest.mark.parametrize(
    "start",
    [
        lambda source: flows.result(lambda count: source(count))(3).value,
        lambda source: flows.retry(lambda rows: source(len([*rows])), delay=0)(lines()),
        lambda source: flows.retry(failing_once(source), 1, delay=0)(3),
    ],
    ids=["result", "a used input", "a used retry"],
)
async def test_an_async_generator_that_cannot_be_recovered_says_so(start):
    source = source_failing_at(0, "async generator")
    with pytest.raises(ConnectionError, match="make that an async generator"):
        await anext(start(source))
    assert [item async for item in start(source)] == [0, 1, 2]


def test_result_gives_the_error_before_the_first_item():
    tried = flows.result(source_failing_at(0, "generator"))
    assert isinstance(tried(3).error, ConnectionError)
    assert list(tried(3).value) == [0, 1, 2]
    with pytest.raises(ConfigError, match="fails only while it is read"):
        flows.result(source_failing_at(0, "async generator"))


async def test_an_async_fallback_recovers_a_generator_that_stays_in_one_thread():
    @flow(isolation="thread")
    def threads(fails):
        if fails:
            raise ConnectionError
        yield threading.current_thread()
        yield threading.current_thread()

    async def spare(_):
        return ["spare"]

    either = flows.fallback(threads, spare)
    async with Engine() as engine:
        assert [item async for item in engine.stream(either, True)] == ["spare"]
        first, second = [item async for item in engine.stream(either, False)]
    assert first is second is not threading.current_thread()
    assert await either(True) == ["spare"]


@pytest.mark.parametrize("isolation", ["auto", "thread"])
async def test_the_timeout_of_a_plain_function_ends_when_it_returns_a_generator(isolation):
    clock = FakeClock()
    slow = flow(lambda count: (clock.sleep(40) for _ in range(count)), isolation=isolation)
    with using_clock(clock):
        async with Engine() as engine:
            assert len([item async for item in engine.stream(slow.timeout(100), 20)]) == 20


def test_a_timeout_covers_the_items_of_a_decorated_generator_function():
    def slow(count):
        for _ in range(count):
            yield clock.sleep(40)

    def passing_on(items):
        yield from items

    @functools.wraps(slow)
    def decorated(count):
        return passing_on(slow(count))

    clock = FakeClock()
    with using_clock(clock), pytest.raises(FlowTimeout):
        list(flows.timeout(decorated, 100)(20))


@pytest.mark.parametrize("make", [lines, lambda: iter(LINES)])
def test_each_call_of_a_constant_gets_the_whole_iterator(make):
    fixed = flows.constant(make())
    assert list(fixed(None)) == list(fixed(None)) == LINES


async def test_a_timeout_ends_a_generator_that_stalls():
    @flow
    async def stalls(_):
        await asyncio.Event().wait()
        yield 1

    with pytest.raises(FlowTimeout):
        await anext(stalls.timeout(0.01)(None))


def test_a_deleted_download_is_not_replaced_by_another_file(tmp_path):
    path = tmp_path / "report.csv"
    path.write_text("first")
    response = FileResponse(path)
    on_its_way = pickle.dumps(response)
    path.unlink()
    path.write_text("second")
    assert response.read() == pickle.loads(pickle.dumps(response)).read() == b"first"
    with pytest.raises(FileNotFoundError):
        pickle.loads(on_its_way).read()


def test_a_generator_is_closed_as_soon_as_its_readers_are_done():
    closed = []

    def source():
        try:
            yield from LINES
        finally:
            closed.append(True)

    assert flows.retry(lambda value: next(value["in"]))({"in": source()}) == LINES[0]
    assert closed


def test_a_result_with_an_iterator_in_a_field_is_not_cached():
    cached = flows.memoize(lambda _: Box(lines()))
    assert list(cached(1).rows) == list(cached(1).rows) == LINES


def test_an_attempt_that_closes_its_upload_leaves_it_open_for_the_next():
    def read(upload):
        with io.TextIOWrapper(upload.file, encoding="utf-8") as text:
            return text.read()

    assert flows.retry(failing_once(read), delay=0)(UploadFile(b"text")) == "text"


async def test_each_caller_of_a_burst_gets_all_items_of_its_input():
    passed_on = flows.debounce(lambda items: (item for item in items), 0.001)
    results = await asyncio.gather(passed_on(lines()), passed_on(lines()))
    assert [list(items) for items in results] == [LINES, LINES]


@pytest.mark.parametrize("wrap", [flows.retry, lambda f: flows.timeout(f, 60)])
async def test_a_wrapped_generator_receives_what_is_sent_and_returns_its_value(wrap):
    def adds(total):
        total += yield total
        return total + (yield total)

    async def adds_async(total):
        while True:
            total += yield total

    made = wrap(adds)(1)
    assert (next(made), made.send(2)) == (1, 3)
    with pytest.raises(StopIteration, match="7"):
        made.send(4)
    made = wrap(adds_async)(1)
    assert (await anext(made), await made.asend(2), await made.asend(4)) == (1, 3, 7)
    await made.aclose()


def test_a_file_that_is_overwritten_after_its_response_was_made_is_logged(tmp_path, caplog):
    (path := tmp_path / "report.csv").write_text("first")
    response = FileResponse(path)
    assert (response.read(), caplog.messages) == (b"first", [])
    path.write_text("the second")
    assert response.read() == b"the second"
    assert "has changed since its FileResponse was made" in caplog.text


@dataclass
class Basket:
    prices: list[int]


def test_a_filter_does_not_look_into_structs_whose_hints_rule_out_inputs(monkeypatch) -> None:
    def is_filled(basket: Basket) -> bool:
        return bool(basket.prices)

    looked_into = []
    monkeypatch.setattr(search, "attributes_of", lambda struct: looked_into.append(struct) or {})

    assert flows.filter(is_filled)([Basket([1]), Basket([])]) == [Basket([1])]
    assert looked_into == []


def test_a_filter_keeps_an_iterator_that_is_an_argument_of_its_predicate() -> None:
    def has_total(prices: list[int]) -> bool:
        return sum(prices) > 0

    (arguments,) = flows.filter(has_total)([Args(iter([1, 2]))])

    assert list(arguments.args[0]) == [1, 2]
