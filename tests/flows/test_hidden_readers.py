"""Readers of an input that are easy to miss: validation, cache keys, and abandoned threads."""

import asyncio
import io
import os
import threading
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager
from itertools import groupby
from typing import Any

import pytest

from holon_actors import (
    ConfigError,
    Engine,
    EngineOverloaded,
    ErrorRecovery,
    FlowInputError,
    coerce_input,
    flow,
    flows,
)


def letters():
    yield from "abc"


@pytest.mark.parametrize(
    "hint",
    [
        list[int] | list[str],
        tuple[str, str] | list[str] | None,
        list[str] | Iterable[str],
        Iterable[str] | list[str],
        list[str] | Iterator[str],
        set[str] | Any,
    ],
    ids=str,
)
def test_one_choice_of_a_union_does_not_use_up_an_iterator_for_the_next(hint):
    def take(items: hint):
        return items

    assert list(coerce_input(flow(take), letters())) == [*"abc"]


def test_a_union_passes_on_a_file_unread():
    def take(lines: list[str] | io.StringIO):
        return lines

    assert coerce_input(flow(take), io.StringIO("a\nb")).read() == "a\nb"


def test_the_validation_of_one_branch_leaves_all_items_for_the_others():
    def count(items: list[str]) -> int:
        return len(items)

    def join(items: list[str], between: str = "") -> str:
        return between.join(items)

    def first(items: tuple[str, ...]) -> str:
        return next(iter(items))

    for made, value, result in [
        (flows.parallel([count, count]), letters(), [3, 3]),
        (flows.parallel([count, count]), iter("abc"), [3, 3]),
        (flows.parallel([first, flows.map(str.upper), first]), letters(), ["a", [*"ABC"], "a"]),
        (flows.parallel([join, join]), {"items": letters(), "between": "-"}, ["a-b-c"] * 2),
    ]:
        assert made.apply(coerce_input(made, value)) == result


def test_branches_agree_on_coerced_values_beside_an_iterator():
    def repeat(items, times: int) -> str:
        return "".join(items) * times

    made = flows.parallel([repeat, repeat])
    assert made.apply(coerce_input(made, {"items": letters(), "times": "2"})) == ["abcabc"] * 2


async def test_an_overloaded_engine_leaves_an_iterator_unread():
    go = asyncio.Event()

    @flow
    async def hold(items: list[str]) -> None:
        await go.wait()

    async with Engine(max_concurrency=1, queue_size=1) as engine:
        held, items = [engine.submit(hold, []) for _ in range(2)], letters()
        with pytest.raises(EngineOverloaded):
            engine.submit(hold, items)
        go.set()
        await asyncio.gather(*held)
    assert list(items) == [*"abc"]


class NeverHas:
    async def cached(self, name, value, ttl, compute):
        return await compute()


@pytest.mark.parametrize("kind", ["sync", "async", "stored"])
@pytest.mark.parametrize("make", [letters, lambda: io.StringIO("abc")], ids=["iterator", "file"])
async def test_the_key_of_a_cache_leaves_the_whole_input_for_the_flow(kind, make):
    def join(items):
        return "".join(items)

    inner = flows.sleep(0) | join if kind == "async" else flow(join, name="join")
    made = flows.memoize(inner, key=join, store=NeverHas() if kind == "stored" else None)
    assert await (flows.sleep(0) | made)(make()) == "abc"


def test_branches_that_a_splitter_gives_one_iterator_each_get_all_items():
    assert flows.split(lambda items: (items, items), [list, list])(letters()) == [[*"abc"]] * 2


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(
    ("make", "content"),
    [
        (io.StringIO, lambda item: item),
        (lambda text: (each for each in text), lambda item: item),
        (lambda text: {"text": iter(text)}, lambda item: item["text"]),
    ],
    ids=["file", "generator", "field"],
)
async def test_a_filter_keeps_whole_items_that_its_predicate_has_read(make, content, is_async):
    def text(item):
        return item and "".join(content(item))

    made = flows.filter(flows.sleep(0) | text if is_async else text) | flows.map(text)
    assert await (flows.sleep(0) | made)([None, make(""), make("ab"), make("c")]) == ["ab", "c"]


@pytest.mark.parametrize(
    "make",
    [
        lambda: (("key", letters()) for _ in range(2)),
        lambda: (("key", io.StringIO("abc")) for _ in range(2)),
        lambda: groupby("aabb"),
    ],
    ids=["generators", "files", "groups"],
)
def test_an_iterator_within_an_item_fails_if_a_second_branch_reads_it(make):
    def values(pairs):
        return [[*items] for _, items in pairs]

    assert flows.parallel([values, id])(make())[0] == values(make())
    with pytest.raises(FlowInputError, match="only once"):
        flows.parallel([values, values])(make())


def test_a_file_within_an_item_reaches_the_only_branch_that_reads_it():
    made = flows.parallel([flow(list) | len, flows.map(lambda file: file.read())])
    assert made(io.StringIO(text) for text in "ab") == [2, ["a", "b"]]


def test_each_branch_gets_all_entries_of_a_directory(tmp_path):
    (tmp_path / "a").touch()
    with os.scandir(tmp_path) as entries:
        assert [*map(len, flows.parallel([list, list])(entries))] == [1, 1]


@pytest.mark.slow
def test_each_branch_gets_all_chunks_of_a_table():
    pandas = pytest.importorskip("pandas")
    with pandas.read_csv(io.StringIO("a\n1\n2\n3\n"), chunksize=2) as chunks:
        assert flows.parallel([flows.map(len)] * 2)(chunks) == [[2, 1], [2, 1]]


@pytest.mark.parametrize("again", ["retry", "fallback", "engine"])
@pytest.mark.parametrize("make", [letters, lambda: io.StringIO("a\nb\nc")], ids=["items", "file"])
async def test_an_abandoned_thread_takes_nothing_from_the_next_attempt(make, again):
    is_reading, is_replaced, has_read = (threading.Event() for _ in range(3))

    @flow(isolation="thread")
    def read(given):
        if given is None:  # fails the first attempt, once the other item is running
            is_reading.wait(30)
            if not failed:
                failed.append(True)
                raise OSError
            return None
        if not is_reading.is_set():
            is_reading.set()
            is_replaced.wait(30)
            next(given["items"])
            has_read.set()
            return None
        is_replaced.set()
        has_read.wait(30)
        return [each.strip() for each in given["items"]]

    failed, each = [], flows.map(read)
    made = {"retry": each.retry(delay=0), "fallback": each.fallback(each), "engine": each}[again]
    recovery = ErrorRecovery(delay=0) if again == "engine" else None
    async with Engine(error_recovery=recovery) as engine:
        assert await engine.execute(made, [None, {"items": make()}]) == [None, [*"abc"]]


def test_a_filter_keeps_an_iterator_whole_that_only_a_later_item_has():
    rows = [{"letters": None}, {"letters": letters()}]
    (kept,) = flows.filter(lambda row: [*(row["letters"] or ())])(rows)
    assert [*kept["letters"]] == [*"abc"]


@pytest.mark.parametrize("make", [letters, lambda: io.StringIO("abc")])
@pytest.mark.parametrize("source", [iter, lambda rows: (row for row in rows)])
def test_a_used_iterator_in_a_later_item_fails_for_its_second_reader(make, source):
    def read(rows):
        return [[*(row["letters"] or ())] for row in rows]

    with pytest.raises(FlowInputError, match="can be read only once"):
        (flows.tap(read) | read)(source([{"letters": None}, {"letters": make()}]))


def test_each_call_gets_all_of_a_constant_file(tmp_path):
    (tmp_path / "letters").write_text("abc")
    with (tmp_path / "letters").open() as file:
        read = flows.constant(file) | (lambda given: given.read())
        assert [read(None), read(None)] == ["abc", "abc"]


def test_an_iterator_that_has_to_be_closed_is_passed_as_it_is():
    class Batches(map, AbstractContextManager):
        def __exit__(self, *_):
            pass

    batches = Batches(str, "abc")
    assert flows.retry(id)(batches) == id(batches)
    assert flows.tap(id)(batches) is batches


async def test_a_thread_that_a_tap_has_abandoned_takes_nothing_from_the_next_stage():
    is_next, has_read = threading.Event(), threading.Event()

    def read_late(file):
        is_next.wait()
        file.read()
        has_read.set()

    async def abandon(file):
        asyncio.get_running_loop().run_in_executor(None, read_late, file)
        await asyncio.Event().wait()

    async def read(file):
        is_next.set()
        await asyncio.to_thread(has_read.wait)
        return file.read()

    tapped = flows.tap(flows.result(flows.timeout(abandon, 0.001))) | read
    assert await tapped(io.StringIO("abc")) == "abc"


def each_letter(_):
    yield from "abc"


async def each_letter_async(_):
    yield "a"


@pytest.mark.parametrize("generator", [each_letter, each_letter_async, flows.retry(each_letter)])
@pytest.mark.parametrize(
    "around",
    [
        flows.tap,
        flows.filter,
        lambda f: flows.validate(f, "invalid"),
        lambda f: flows.when(f, flows.identity),
        lambda f: flows.loop(flows.identity, f),
    ],
)
def test_a_generator_that_nothing_would_read_is_rejected(around, generator):
    with pytest.raises(ConfigError, match="is a generator, whose code would never run"):
        around(generator)


async def test_a_shield_lets_a_generator_finish_its_item_and_closes_it():
    is_writing, may_finish, events = asyncio.Event(), asyncio.Event(), []

    async def written(_):
        try:
            yield "a"
            is_writing.set()
            await may_finish.wait()
            events.append("written")
            yield "b"
            events.append("went on")
        finally:
            events.append("closed")

    async def read():
        events.extend([item async for item in await flows.shield(written)(None)])

    reader = asyncio.create_task(read())
    await is_writing.wait()
    reader.cancel()
    asyncio.get_running_loop().call_soon(may_finish.set)
    await asyncio.wait([reader])
    assert reader.cancelled()
    assert events == ["written", "closed"]


async def test_a_shield_passes_on_the_items_and_the_error_of_a_generator():
    async def failing(_):
        yield (yield "a")
        raise ConnectionError

    items = await flows.shield(failing)(None)
    assert [await anext(items), await items.asend("b")] == ["a", "b"]
    with pytest.raises(ConnectionError):
        await anext(items)
    async with Engine() as engine:
        assert [item async for item in engine.stream(flows.shield(each_letter_async), 1)] == ["a"]


async def note_first_line(given):
    given["line"] = given["file"].readline()


async def test_a_flow_with_a_timeout_changes_the_dict_that_holds_its_file():
    timed, given = flows.timeout(note_first_line, 30), {"file": io.StringIO("a\nb\n")}
    assert await flows.tap(timed)(given) is given
    assert given.pop("line") == "a\n"
    await timed.retry()(given)
    assert (given["line"], given["file"].read()) == ("a\n", "b\n")


async def test_a_tap_in_a_thread_with_a_timeout_changes_the_dict_that_holds_its_file():
    @flow(isolation="thread")
    def note(given):
        given["line"] = given["file"].readline()

    async with Engine() as engine:
        found = await engine.execute(flows.tap(note.timeout(30)), {"file": io.StringIO("a\n")})
    assert (found["line"], found["file"].read()) == ("a\n", "a\n")


async def test_a_dict_can_be_passed_again_and_again_after_its_file_was_rewound():
    made, file = flows.timeout(note_first_line, 30).retry(), io.StringIO("a\nb\n")
    given = {"file": file}
    for _ in range(600):  # more than the stack would hold, if each call added a reader
        file.seek(0)
        await made(given)
        assert given.pop("line") == "a\n"


async def test_a_reader_within_a_failed_attempt_takes_nothing_from_the_next_one():
    files = []

    async def read(file):
        files.append(file)
        if len(files) == 1:
            raise OSError(file.read(1))
        return files[0].read(1), file.read(), files[0].read()

    made = flows.timeout(read, 30).retry(0).retry(delay=0)
    assert await made(io.StringIO("abc")) == ("b", "abc", "c")


@pytest.mark.parametrize(
    "read_first",
    [
        lambda read: lambda row: flows.memoize(read, key=lambda given: len(read(given)))(row),
        lambda read: lambda row: read(*flows.filter(read)([row])),
    ],
    ids=["key", "filter"],
)
def test_an_iterator_behind_much_data_stays_whole(read_first):
    assert read_first(lambda row: [*row[-1]])([*range(3000), letters()]) == [*"abc"]


def test_an_iterator_late_in_a_partly_read_list_fails_for_its_second_reader():
    def read(rows):
        return [[*row] for row in rows]

    next(rows := iter([*[()] * 200, letters()]))
    with pytest.raises(FlowInputError, match="can be read only once"):
        (flows.tap(read) | read)(rows)


def test_branches_whose_pieces_have_one_iterator_in_them_each_get_all_items():
    def read(piece):
        return [*piece["rows"]]

    made = flows.split(lambda rows: [{"rows": rows}, {"rows": rows}], [read, read])
    assert made(row for row in "ab") == [["a", "b"]] * 2
