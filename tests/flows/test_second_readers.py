"""A second reader of cursors, of iterators that raise, and of files through their descriptors."""

import asyncio
import csv
import fcntl
import gc
import io
import json
import os
import sqlite3
import sys
import tempfile
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from subprocess import PIPE

import pytest

from holon_actors import Engine, flow, flows
from holon_actors.flows import FlowInputError
from holon_actors.runtime import ErrorRecovery

needs_proc = pytest.mark.skipif(sys.platform != "linux", reason="it needs /proc")


def failing_once(function):
    """Return a flow whose first attempt fails after it has called `function`."""
    results = []

    def attempt(value):
        results.append(function(value))
        if len(results) == 1:
            raise ConnectionError
        return results

    return flow(attempt).retry(1, delay=0)


def twice(function):
    return flows.parallel(first=function, second=function) | (lambda both: [*both.values()])


class Parcel:
    def __init__(self, content):
        self.content = content

    def weigh(self):
        return 1


def count_items(items):
    return sum(1 for _ in items)


@pytest.mark.parametrize("again", [failing_once, twice])
@pytest.mark.parametrize("item", [Parcel, lambda number: {"parcel": Parcel(Parcel(number))}])
def test_an_object_with_methods_counts_as_64_kib(again, item):
    assert again(count_items)(map(item, range(500))) == [500, 500]
    with pytest.raises((ConnectionError, FlowInputError), match="pass a list"):
        again(count_items)(map(item, range(600)))


@pytest.fixture
def cursor():
    with closing(sqlite3.connect(":memory:")) as connection:
        yield connection.execute("SELECT 1 AS n UNION SELECT 2")


@pytest.mark.parametrize("again", [failing_once, twice])
def test_each_reader_of_a_cursor_gets_all_rows(again, cursor):
    named = again(lambda rows: (rows.description[0][0], list(rows)))
    assert named(cursor) == [("n", [(1,), (2,)])] * 2


def test_an_attribute_that_is_only_callable_stays_itself(cursor):
    assert twice(lambda rows: rows.connection)(cursor) == [cursor.connection] * 2


@pytest.mark.services("postgres")
@pytest.mark.parametrize("again", [failing_once, twice])
def test_each_reader_of_a_psycopg_cursor_gets_all_rows(again, postgres_url):
    import psycopg

    with psycopg.connect(postgres_url) as connection:
        assert again(list)(connection.execute("VALUES (1), (2)")) == [[(1,), (2,)]] * 2


def test_rows_that_were_fetched_are_not_missed_by_the_next_reader(cursor):
    with pytest.raises(ConnectionError, match="not retried"):
        failing_once(lambda rows: rows.fetchone())(cursor)
    with pytest.raises(FlowInputError, match="can be read only once"):
        twice(lambda rows: rows.fetchall())(cursor)


@pytest.mark.parametrize("again", [failing_once, twice])
def test_readers_may_run_their_own_queries_on_a_cursor(again, cursor):
    def query(used):
        used.row_factory = lambda _, row: row[0]
        used.execute("SELECT 3 UNION SELECT 4")
        return [next(used), *used.fetchall()]

    assert again(query)(cursor) == [[3, 4]] * 2


def test_a_later_reader_may_run_its_own_query_and_close_the_cursor(cursor):
    def query(used):
        with closing(used):
            return used.execute("SELECT 3").fetchone()

    assert flows.parallel(rows=list, own=query)(cursor) == {"rows": [(1,), (2,)], "own": (3,)}
    with pytest.raises(sqlite3.ProgrammingError, match="closed cursor"):
        cursor.fetchone()


def test_a_function_goes_on_after_the_rows_that_an_inner_retry_has_fetched(cursor):
    first = flow(lambda rows: rows.fetchone(), retries=1)
    both = flows.fallback(lambda rows: [first(rows), *rows.fetchall(), rows == cursor], repr)
    assert both(cursor) == [(1,), (2,), True]


def test_an_inner_retry_repeats_its_own_query_on_a_cursor_that_was_read(cursor):
    inner = failing_once(lambda rows: rows.execute("SELECT 3").fetchone())
    assert flow(lambda rows: [next(rows), *inner(rows)], retries=1)(cursor) == [(1,), (3,), (3,)]


def test_a_branch_does_not_get_the_rows_of_another_branch_s_query(cursor):
    with pytest.raises(FlowInputError, match="can be read only once"):
        flows.parallel(own=lambda rows: rows.execute("SELECT 3"), rows=list)(cursor)


def test_an_attempt_that_has_replaced_the_rows_that_it_read_is_not_repeated(cursor):
    with pytest.raises(ConnectionError, match="not retried"):
        failing_once(lambda rows: [rows.execute("SELECT 3") for _ in list(rows)])(cursor)


def test_each_reader_may_skip_the_items_for_which_an_iterator_raises():
    def tolerant(rows):
        found = []
        for _ in range(4):
            with suppress(ValueError):
                found.append(next(rows, "end"))
        return found

    assert failing_once(tolerant)(map(json.loads, "1x2")) == [[1, 2, "end"]] * 2


def test_an_error_of_the_input_itself_is_not_retried():
    def pages():
        yield 1
        raise ConnectionError

    inserted = []
    with pytest.raises(ConnectionError, match="retry what makes it"):
        flow(lambda rows: inserted.extend(rows)).retry(3, delay=0)(pages())
    assert inserted == [1]


async def test_only_the_reader_that_has_cancelled_a_wait_for_an_item_goes_on():
    class Tokens(asyncio.Queue):
        def __aiter__(self):
            return self

        async def __anext__(self):
            return await self.get()

    async def with_heartbeat(given):
        waiting = asyncio.ensure_future(anext(given))
        await asyncio.sleep(0)
        waiting.cancel()
        await asyncio.wait([waiting])
        tokens.put_nowait("token")
        return await anext(given)

    async def first(given):
        return await anext(given)

    tokens = Tokens()
    assert await flow(with_heartbeat, retries=1)(tokens) == "token"
    with pytest.raises(FlowInputError, match="cancelled while it waited"):
        await (flows.tap(with_heartbeat) | first)(tokens)


def test_the_limit_of_kept_bytes_counts_the_parts_of_items_but_not_a_table_that_they_share():
    count = failing_once(lambda rows: sum(1 for _ in rows))
    tables = [bytes(40 << 20), bytes(1 << 20), {str(at): at for at in range(10_000)}]
    assert count({"id": at, "table": tables[at % 3]} for at in range(400)) == [400, 400]
    with pytest.raises(ConnectionError, match="32 MiB"):
        failing_once(all)((at, bytes(100_000)) for at in range(400))
    with pytest.raises(ConnectionError, match="32 MiB"):
        failing_once(all)({"id": at, "pages": [bytes(100_000)]} for at in range(400))


@pytest.mark.slow
def test_the_limit_of_bytes_counts_the_text_of_cells_and_not_their_objects():
    rows = csv.reader([",".join(["12.5"] * 80)] * 9_000)
    assert failing_once(lambda given: sum(1 for _ in given))(rows) == [9_000, 9_000]


@pytest.mark.parametrize("reader", [csv.reader, csv.DictReader])
def test_each_reader_of_a_csv_file_has_its_own_line_number(reader):
    def numbers(rows):
        return [rows.line_num for _ in rows]

    lines = ["a\n", '"two\n', 'lines"\n', "b\n"]
    assert failing_once(numbers)(reader(lines)) == [numbers(reader(lines))] * 2


@pytest.fixture
def text_file(tmp_path):
    (tmp_path / "rows").write_text("a\nb\n")
    with (tmp_path / "rows").open() as file:
        yield file


def test_a_descriptor_is_rewound_with_its_file(text_file):
    read = flows.tap(lambda file: file.buffer.read(1)) | (lambda file: os.read(file.fileno(), 9))
    assert read(text_file) == b"a\nb\n"


def test_each_branch_reads_all_bytes_of_a_text_file(text_file):
    assert twice(lambda file: file.buffer.read())(text_file) == [b"a\nb\n"] * 2


@pytest.mark.system
@needs_proc
async def test_the_subprocess_of_each_branch_reads_the_whole_file(text_file):
    async def read(file):
        program = await asyncio.create_subprocess_exec("cat", stdin=file, stdout=PIPE)
        return (await program.communicate())[0]

    assert await twice(read)(text_file) == [b"a\nb\n"] * 2


async def read_descriptor(file):
    data = b""
    while part := os.read(file.fileno(), 1):
        data += part
        await asyncio.sleep(0)
    return data


def open_descriptors():
    return len([*Path("/proc/self/fd").iterdir()])


@needs_proc
@pytest.mark.parametrize("depth", [1, 2])
async def test_each_branch_reads_the_whole_file_from_its_descriptor(text_file, depth):
    branches = twice(read_descriptor if depth == 1 else twice(read_descriptor))
    whole = b"a\nb\n" if depth == 1 else [b"a\nb\n"] * 2
    assert await branches(text_file) == [whole] * 2


@needs_proc
def test_a_descriptor_and_its_file_have_one_position(text_file):
    def read(file):
        descriptor = file.fileno()
        parts = [os.read(descriptor, 1), file.readline(), os.read(descriptor, 1), file.read()]
        file.seek(0)
        return [*parts, os.read(descriptor, 9)]

    assert twice(read)(text_file) == [[b"a", "\n", b"b", "\n", b"a\nb\n"]] * 2


@needs_proc
async def test_each_branch_reads_a_written_file_from_its_descriptor():
    async def read(file):
        file.seek(0)
        return await read_descriptor(file)

    with tempfile.TemporaryFile() as file:
        file.write(b"abc")
        assert await twice(read)(file) == [b"abc"] * 2


@needs_proc
async def test_an_abandoned_attempt_takes_nothing_from_the_descriptor_of_the_next(text_file):
    descriptors = []

    async def attempt(file):
        descriptors.append(file.fileno())
        if len(descriptors) == 1:
            raise TimeoutError
        return [os.read(each, 2) for each in descriptors]

    assert await flow(attempt).timeout(600).retry(2, delay=0)(text_file) == [b"a\n"] * 2
    assert text_file.read() == "b\n"


def attempts_of(function, depth=1):
    """Return a flow whose earlier attempts may still be running."""
    inner = flow(function) if depth == 1 else attempts_of(function, depth - 1)
    return inner.timeout(600).retry(1, delay=0)


@needs_proc
@pytest.mark.parametrize(("depth", "failures"), [(1, 0), (1, 1), (2, 1), (2, 2), (2, 3)])
async def test_a_file_follows_the_descriptor_of_only_its_last_attempt(text_file, depth, failures):
    inherited = []  # as by a subprocess

    async def attempt(file):
        inherited.append(os.dup(file.fileno()))
        if len(inherited) <= failures:
            raise TimeoutError
        return os.read(inherited[-1], 2)

    assert await attempts_of(attempt, depth)(text_file) == b"a\n"
    assert [os.read(earlier, 9) for earlier in inherited[:-1]] == [b"a\nb\n"] * failures
    assert text_file.read() == "b\n"
    for each in inherited:
        os.close(each)


@needs_proc
async def test_the_attempts_in_a_branch_share_a_descriptor_with_only_that_branch(text_file):
    async def attempt(file):
        if (first := os.read(file.fileno(), 2)) and next(fails):
            raise TimeoutError
        return first

    async def branch(file):
        first = await attempts_of(attempt)(file)
        return [first, os.read(file.fileno(), 1), file.read()]

    fails = iter([True, False, False])
    assert await twice(branch)(text_file) == [[b"a\n", b"b", "\n"]] * 2


@pytest.mark.slow
@needs_proc
def test_a_file_that_many_readers_have_had_keeps_no_descriptors(text_file):
    gc.collect()
    before = open_descriptors()
    for _ in range(100):
        assert twice(lambda file: os.read(file.fileno(), 9))(text_file) == [b"a\nb\n"] * 2
    assert open_descriptors() == before


@needs_proc
async def test_the_descriptor_of_an_attempt_is_where_its_file_has_read(text_file):
    async def attempt(file):
        return file.readline(), os.read(file.fileno(), 9)

    assert await attempts_of(attempt)(text_file) == ("a\n", b"b\n")


@needs_proc
async def test_a_file_does_not_follow_the_descriptor_of_a_last_attempt_that_failed(text_file):
    async def attempt(file):
        raise TimeoutError(file.fileno())

    with pytest.raises(TimeoutError) as raised:
        await attempts_of(attempt)(text_file)
    assert (os.read(raised.value.args[0], 9), text_file.read()) == (b"a\nb\n", "a\nb\n")


@needs_proc
async def test_a_file_does_not_follow_the_descriptor_of_a_cancelled_execution(text_file):
    descriptors = asyncio.Queue()

    async def attempt(file):
        descriptors.put_nowait(file.fileno())
        await asyncio.Event().wait()

    async with Engine(error_recovery=ErrorRecovery()) as engine:
        execution = engine.submit(flow(attempt).timeout(600), text_file)
        descriptor = await descriptors.get()
        execution.cancel()
    assert (os.read(descriptor, 9), text_file.read()) == (b"a\nb\n", "a\nb\n")


@pytest.mark.slow
@needs_proc
@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_the_descriptors_of_a_file_that_is_not_closed_are_collected_with_it(text_file):
    gc.collect()
    before = open_descriptors()
    twice(lambda file: file.fileno())(io.FileIO(text_file.name))
    gc.collect()
    assert open_descriptors() == before


@needs_proc
def test_a_lock_on_the_descriptor_of_a_branch_ends_with_that_branch(text_file):
    assert twice(lambda file: lock(file.fileno()) or file.read())(text_file) == ["a\nb\n"] * 2


@needs_proc
async def test_an_attempt_does_not_wait_for_the_lock_of_a_failed_one(text_file):
    failures = [TimeoutError()]

    async def attempt(file):
        lock(file.fileno())
        if failures:
            raise failures.pop()
        return file.read()

    assert await attempts_of(attempt)(text_file) == "a\nb\n"


@needs_proc
@pytest.mark.parametrize("is_locked_first", [True, False])
def test_the_descriptors_of_branches_release_no_lock(text_file, is_locked_first):
    if is_locked_first:
        fcntl.lockf(text_file, fcntl.LOCK_SH)
    descriptors = twice(lambda file: file.fileno())(text_file)
    if not is_locked_first:
        fcntl.lockf(text_file, fcntl.LOCK_SH)
    del descriptors
    gc.collect()
    assert "lock:" in Path(f"/proc/self/fdinfo/{text_file.fileno()}").read_text()


def test_a_branch_writes_to_a_written_file_in_every_way_and_closes_it(tmp_path):
    def finish(file):
        with file:
            file.seek(0, os.SEEK_END)
            os.write(file.fileno(), b"b")
            file.seek(0, os.SEEK_END)
            file.buffer.write(b"c")
            file.write("d")

    with (tmp_path / "log").open("w+") as log:
        log.write("a")
        flows.parallel(finish=finish, name=lambda file: file.name)(log)
        assert log.closed
    assert (tmp_path / "log").read_text() == "abcd"


@pytest.mark.parametrize("opened", [io.BytesIO, tempfile.TemporaryFile])
async def test_branches_append_to_a_written_file_or_read_it_from_their_own_position(opened):
    async def append(file):
        for part in (b"b", b"c"):
            file.write(part)
            await asyncio.sleep(0)

    async def send(file):
        file.seek(0)
        sent = b""
        while chunk := file.read(2):
            sent += chunk
            await asyncio.sleep(0)
        return sent

    with opened() as report:
        report.write(b"a")
        await twice(append)(report)
        assert await twice(send)(report) == [b"abbcc"] * 2


@pytest.mark.parametrize("opened", [io.BytesIO, tempfile.TemporaryFile])
async def test_a_branch_that_reads_a_written_file_does_not_move_where_another_writes(opened):
    async def read(file):
        file.seek(0)
        for _ in range(3):
            file.read(1)
            await asyncio.sleep(0)

    async def append(file):
        for part in (b"e", b"f"):
            await asyncio.sleep(0)
            file.write(part)

    with opened() as report:
        report.write(b"abcd")
        await flows.parallel([read, append])(report)
        report.seek(0)
        assert report.read() == b"abcdef"


def test_the_bytes_of_a_text_file_are_at_the_position_of_its_reader(text_file):
    def read(file):
        parts = [file.readline(), file.buffer.read(1), file.read()]
        file.seek(0)
        return [*parts, file.buffer.read()]

    assert twice(read)(text_file) == [["a\n", b"b", "\n", b"a\nb\n"]] * 2


def test_a_retry_within_a_branch_reads_all_bytes(text_file):
    attempts = failing_once(lambda file: file.buffer.read())
    assert flows.parallel([attempts, len_of])(text_file) == [[b"a\nb\n"] * 2, 4]


def len_of(file):
    return len(file.read())


def lock(descriptor):
    fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)


@needs_proc
def test_a_descriptor_that_its_user_has_closed_is_not_closed_again(text_file, tmp_path):
    def reuse(file):
        return os.dup2(other.fileno(), file.fileno())  # which closes it

    with (tmp_path / "other").open("w") as other:
        number, _ = flows.parallel([reuse, len_of])(text_file)
        gc.collect()
        assert os.write(number, b"a") == 1
        os.close(number)


@pytest.mark.parametrize("opened", [io.StringIO, partial(tempfile.TemporaryFile, "w+")])
@pytest.mark.parametrize(
    ("edit", "edited"),
    [
        (lambda file: (file.seek(0), file.write("P"), file.seek(4)), "Pbcd"),
        (lambda file: (file.seek(0), file.write("P"), file.write("Q")), "PQcd"),
        (lambda file: (file.truncate(0), file.seek(0)), ""),
    ],
)
async def test_a_branch_appends_to_a_written_file_that_another_has_edited(opened, edit, edited):
    async def first(file):
        edit(file)

    async def second(file):
        file.write("e")

    with opened() as report:
        report.write("abcd")
        await flows.parallel([first, second])(report)
        report.seek(0)
        assert report.read() == f"{edited}e"


def test_a_branch_that_has_looked_for_a_byte_order_mark_reads_the_text_without_it(tmp_path):
    def read(file):
        file.buffer.read(3)
        file.buffer.seek(0)
        return file.read()

    (tmp_path / "rows").write_text("a", encoding="utf-8-sig")
    with (tmp_path / "rows").open(encoding="utf-8-sig") as file:
        assert twice(read)(file) == ["a"] * 2
