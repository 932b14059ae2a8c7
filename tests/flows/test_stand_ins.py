"""A stand-in behaves as its iterator or file does in plain Python."""

import asyncio
import csv
import io
import itertools
import threading
import weakref
from collections.abc import Iterable
from contextlib import aclosing, closing
from dataclasses import dataclass
from typing import Any
from xml.etree.ElementTree import Element, SubElement

import numpy as np
import pytest

from holon_actors import Engine, ErrorRecovery, FlowInputError, flow, flows
from holon_actors.flows.read_once.iterators import ITEMS_MAX
from holon_actors.typed_values.files import UploadFile
from tests.flows.test_read_once import LINES, failing_once, lines


@pytest.mark.parametrize(("moved_to", "rest"), [(0, "abcd"), (1, "bcd"), (3, "cd")])
def test_the_stage_after_a_tap_starts_at_the_earlier_position(moved_to, rest):
    file = io.StringIO("abcd")
    file.seek(2)
    assert flows.tap(lambda given: given.seek(moved_to))(file).read() == rest


def test_a_tap_may_rewind_a_text_file_that_is_being_iterated():
    file = io.TextIOWrapper(io.BytesIO(b"a\nb\n"))
    next(file)
    assert list(flows.tap(lambda given: given.seek(0))(file)) == ["a\n", "b\n"]


def test_an_assignment_reaches_the_iterator():
    def renamed(reader):
        reader.fieldnames = [name.lower() for name in reader.fieldnames]
        return list(reader)

    assert flows.retry(failing_once(renamed), delay=0)(csv.DictReader(["A", "1"])) == [{"a": "1"}]


def test_attempts_and_branches_share_an_endless_source():
    assert flows.retry(failing_once(next), delay=0)(itertools.cycle("ab")) == "b"
    assert flows.parallel([next, next])(itertools.count()) == [0, 1]


class Countdown:
    def __init__(self, left):
        self.left = left

    def __iter__(self):
        return self

    def __next__(self):
        if not self.left:
            raise StopIteration
        self.left -= 1
        return self.left

    def __len__(self):
        return self.left


@pytest.mark.parametrize("count", [0, 2])
def test_each_reader_gets_its_own_length_and_truth_value(count):
    def look(items):
        return bool(items), len(items), list(items), bool(items)

    assert flows.parallel([look, look])(Countdown(count)) == [look(Countdown(count))] * 2


class Pager(Countdown):
    def take(self, count):
        return list(itertools.islice(self, count))


def test_no_reader_follows_one_that_has_called_a_method():
    attempts = []

    def take_three(pages):
        attempts.append(pages.take(3))
        raise ConnectionError

    with pytest.raises(ConnectionError, match=r"not retried: .* take\(\); pass a list"):
        flows.retry(take_three, delay=0)(Pager(6))
    assert attempts == [[5, 4, 3]]
    with pytest.raises(FlowInputError, match="pass a list"):
        flows.parallel([lambda pages: pages.take(3), list])(Pager(6))


def test_the_stand_in_of_a_generator_has_no_length():
    assert not flows.retry(lambda items: hasattr(items, "__len__"))(lines())


def first_line(items):
    with closing(items):
        return next(items)


@pytest.mark.parametrize(
    "closes",
    [
        flows.retry(first_line),
        flows.fallback(first_line, list),
        flows.parallel([first_line, next]),
        flows.tap(first_line) | next,
        flows.retry(flows.parallel([first_line, next])),
    ],
    ids=["retry", "fallback", "parallel", "tap", "nested"],
)
async def test_a_close_takes_effect_when_the_call_ends(closes):
    direct = lines()
    closes(direct)
    assert direct.gi_frame is None
    on_engine = lines()
    async with Engine(error_recovery=ErrorRecovery()) as engine:
        await engine.execute(closes, on_engine)
        assert on_engine.gi_frame is None


@pytest.mark.parametrize("around", [flows.retry, lambda f: flows.parallel([f, f])])
async def test_an_async_generator_is_closed_when_the_call_ends(around):
    async def numbers():
        for number in range(3):
            yield number

    async def first(items):
        async with aclosing(items):
            return await anext(items)

    items = numbers()
    await around(first)(items)
    assert items.ag_frame is None


def read_and_close(file):
    with file:
        return file.read()


def test_a_file_that_a_branch_closes_stays_open_for_the_other_readers():
    both = flows.parallel([read_and_close, read_and_close])
    file = io.StringIO("abc")
    assert (flows.tap(both) | flows.retry(failing_once(both), delay=0))(file) == ["abc"] * 2
    assert file.closed


def test_a_file_that_has_passed_a_branch_can_be_closed():
    file = io.StringIO("abc")
    passed, _ = flows.parallel([flows.identity, lambda given: given.read()])(file)
    assert read_and_close(passed) == "abc"
    assert file.closed


class Frame:
    def show(self):
        return "frame"


def most_alive(make):
    """Return a generator, and a list with the number of its items that are alive at each step."""
    references = []
    counts = []

    def items():
        for _ in range(600):
            item = make()
            references.append(weakref.ref(item))
            counts.append(len(references) - [alive() for alive in references].count(None))
            yield item

    return items(), counts


@pytest.mark.slow
def test_an_open_object_counts_as_64_kib_and_nothing_is_kept_beyond_the_limit():
    class OpenFrame(Frame):
        def close(self):
            pass

    items, counts = most_alive(OpenFrame)
    flows.retry(lambda frames: sum(1 for _ in frames))(items)
    assert 500 < max(counts) < 520
    assert counts[-1] <= 2


class Box:
    def __init__(self, content):
        self.content = content

    def unpack(self):
        return self.content


def page_of_xml():
    page = Element("page")
    SubElement(page, "text").text = " ".ljust(60_000)
    return page


@pytest.mark.slow
@pytest.mark.parametrize(
    "make", [lambda: Box([Box(bytes(60_000))]), lambda: Box(Box(Box(bytes(60_000)))), page_of_xml]
)
def test_a_retry_keeps_a_limited_number_of_objects(make):
    items, counts = most_alive(make)
    flows.retry(lambda boxes: sum(1 for _ in boxes))(items)
    assert 500 < max(counts) < 600


@pytest.mark.slow
def test_branches_share_512_objects_of_any_size():
    both = flows.parallel([lambda boxes: sum(1 for _ in boxes)] * 2)
    assert both(Box(bytes(100_000)) for _ in range(512)) == [512, 512]


def test_an_array_counts_by_its_size_and_a_mapped_one_as_an_object(tmp_path):
    count = flows.parallel([lambda arrays: sum(1 for _ in arrays)] * 2)
    assert count(np.zeros(2) for _ in range(600)) == [600, 600]
    with pytest.raises(FlowInputError, match="32 MiB"):
        count(np.zeros(2**20) for _ in range(6))
    np.save(tmp_path / "array.npy", np.zeros(2))
    mapped = np.load(tmp_path / "array.npy", mmap_mode="r")
    with pytest.raises(FlowInputError, match="32 MiB"):
        count(mapped[:1] for _ in range(600))


def test_an_iterator_with_as_many_items_as_the_limit_is_replayed():
    assert flows.parallel([sum, sum])(1 for _ in range(ITEMS_MAX)) == [ITEMS_MAX] * 2


@pytest.mark.parametrize("ahead", [1, 3])
def test_a_loop_whose_predicate_looks_ahead_may_have_many_rounds(ahead):
    def skip(items):
        next(items)
        return items

    has_more = flow(lambda items: len(list(itertools.islice(items, ahead))) == ahead)
    rest = flows.loop(skip, has_more)(number for number in range(600))
    assert len(list(rest)) == ahead - 1


@dataclass
class Job:
    source: Any
    written: int = 0
    status: str = "new"


@pytest.mark.parametrize("make", [lines, lambda: io.StringIO("abc")])
async def test_async_branches_lose_no_update_of_a_struct_with_an_input(make):
    async def write(job):
        for _ in range(3):
            await asyncio.sleep(0)
            job.written += 1

    job = Job(make())
    await flows.parallel([write, write, write])(job)
    assert job.written == 9


async def test_threads_may_set_the_same_status_but_not_change_the_same_count():
    def in_threads(change):
        both_started = threading.Barrier(2)

        def branch(job):
            both_started.wait(30)
            change(job)

        return flows.parallel([flow(branch, isolation="thread")] * 2)

    def count(job):
        job.written += 1

    async with Engine() as engine:
        job = Job(lines())
        await engine.execute(in_threads(lambda given: setattr(given, "status", "done")), job)
        assert job.status == "done"
        with pytest.raises(FlowInputError, match="changed 'written' at the same time"):
            await engine.execute(in_threads(count), job)


def test_a_branch_may_take_the_files_from_a_list_but_not_move_its_other_items():
    assert flows.parallel([lambda files: list(files.pop())] * 2)([lines()]) == [LINES] * 2
    with pytest.raises(FlowInputError, match="inserted, removed or moved"):
        flows.parallel([lambda parts: parts.insert(0, "header"), len])([lines()])


def test_a_generator_with_retries_changes_the_struct_that_holds_its_input():
    def written(job):
        for line in job.source:
            job.written += 1
            yield line

    job = Job(lines())
    assert list(flows.retry(written)(job)) == LINES
    assert job.written == 3


@pytest.mark.parametrize("amounts", [range(4), np.arange(4), range(100_001)], ids=len)
@pytest.mark.slow
async def test_a_validated_collection_can_be_read_twice(amounts):
    @flow
    def twice(numbers: Iterable[int]):
        return sum(numbers), sum(numbers)

    async with Engine() as engine:
        assert await engine.execute(twice, amounts) == (sum(amounts), sum(amounts))


async def test_each_branch_gets_an_upload_of_the_same_bytes():
    def size(file: UploadFile):
        return len(file.read())

    async with Engine() as engine:
        assert await engine.execute(flows.parallel([size, size]), b"abc") == [3, 3]
