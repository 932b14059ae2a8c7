"""`holon run --each` and `--keep-going`, in this process."""

import json

import pytest


@pytest.fixture
def run(holon, write):
    write(
        "items.py",
        """
        import asyncio, os
        from dataclasses import dataclass
        from decimal import Decimal
        from holon_actors import flow

        @dataclass
        class Line:
            price: Decimal
            count: int = 1

        @flow
        def invert(x: int) -> float:
            return 1 / x

        @flow
        def add(x: int, y: int = 100) -> int:
            return x + y

        @flow
        def cost(line: Line) -> str:
            return str(line.price * line.count)

        @flow
        async def hang(x: int) -> int:
            await asyncio.sleep(0 if 1 / x < 0 else 3600)
            return x

        @flow
        async def give_up(x: int) -> int:
            if not x:
                raise asyncio.CancelledError
            return x

        @flow(isolation="process", max_concurrency=1)
        def crash(x: int) -> int:
            return x or os._exit(9)
        """,
    )

    def each(name, source, *options, stdin=None):
        return holon("run", f"items.py:{name}", "--each", "--input", source, *options, stdin=stdin)

    return each


@pytest.mark.parametrize(
    ("name", "file", "text", "results"),
    [
        ("invert", "a.json", "[1, 2]", [1, 0.5]),
        ("invert", "a.json", "[]", []),
        ("invert", "a.jsonl", "1\n\n2\n", [1, 0.5]),
        ("invert", "a.csv", "name;x\r\nada;1\r\nbob;2\r\n", [1, 0.5]),
        ("add", "a.jsonl", "[1, 2]\n", [3]),
        ("cost", "a.jsonl", '[{"price": 1}, {"price": 2}]', ["1", "2"]),
        ("add", "a.csv", "y,x\n1,2\n,3\n", [3, 103]),
        ("cost", "a.csv", "price,count\n0.10,3\n2,\n", ["0.30", "2"]),
        ("cost", "a.toml", "[[lines]]\nprice = 2\n", ["2"]),
    ],
)
def test_the_flow_runs_on_each_item_of_a_file(run, write, name, file, text, results):
    ended = run(name, write(file, text))
    assert (ended.code, json.loads(ended.out)) == (0, results)


@pytest.mark.parametrize(
    ("text", "results"),
    [("[1,\n2]", [101, 102]), ("[1, 2]\n[3, 4]\n", [3, 7]), ('{"x": 1}\n', [101]), ("", [])],
)
def test_stdin_is_a_list_or_json_lines(run, text, results):
    assert json.loads(run("add", "-", stdin=text).out) == results


def test_a_column_that_no_parameter_takes_is_ignored_with_one_warning(run, write):
    ended = run("add", write("a.csv", "x,Y\n1,2\n3,4\n"))
    assert json.loads(ended.out) == [101, 103]
    assert ended.err.count("$.Y is ignored, because no field has this name; did you mean 'y'") == 1


def test_more_items_than_are_in_flight_keep_their_order(run, monkeypatch):
    monkeypatch.setattr("holon_actors.cli.each.IN_FLIGHT", 3)
    assert json.loads(run("add", str(list(range(20)))).out) == list(range(100, 120))


def test_a_failed_item_ends_the_run_and_is_named(run):
    ended = run("hang", "[-1, 0, 1]")
    assert (ended.code, ended.out) == (1, "")
    assert "failed at item 1 (0), " in ended.err
    assert "ZeroDivisionError" in ended.err


def test_an_invalid_item_is_found_before_any_item_runs(run):
    ended = run("hang", '[1, "two"]')
    assert ended.code == 2
    assert 'item 1 ("two")' in ended.err


def test_keep_going_writes_the_good_results_and_lists_the_failed_items(run, tmp_path):
    ended = run("invert", '[1, 0, "two", 4]', "--keep-going", "--output", "out.json")
    assert (ended.code, json.loads((tmp_path / "out.json").read_text())) == (1, [1, 0.25])
    first, second, last = ended.err.splitlines()
    assert first == "item 1 (0): ZeroDivisionError: division by zero"
    assert second.startswith('item 2 ("two"): FlowInputError: ')
    assert last == "error: flow 'invert' failed on 2 of 4 items"
    assert run("invert", "[1]", "--keep-going").code == 0


def test_with_json_the_error_has_the_failed_items(run):
    ended = run("invert", "[0, 1]", "--keep-going", "--json")
    error = json.loads(ended.err)["error"]
    assert (json.loads(ended.out), error["total"], error["exit_code"]) == ([1], 2, 1)
    assert error["failed"] == [
        {"index": 0, "input": "0", "type": "ZeroDivisionError", "message": "division by zero"}
    ]


def test_a_bad_row_does_not_change_how_the_others_are_read(run, write):
    ended = run("cost", write("a.csv", "price,count\nfree,1\n2,\n"), "--keep-going")
    assert json.loads(ended.out) == ["2"]


@pytest.mark.system
def test_an_item_that_kills_its_process_fails_alone(run):
    ended = run("crash", "[1, 0, 2]", "--keep-going")
    assert (ended.code, json.loads(ended.out)) == (1, [1, 2])


def test_the_timeout_is_for_all_items(run):
    assert run("hang", "[1, 2]", "--keep-going", "--timeout", "50ms").code == 124


@pytest.mark.parametrize(
    ("options", "words"),
    [
        (("--each", "--input", "5"), "the input is not a list"),
        (("--each",), "needs exactly one input"),
        (("--keep-going", "--input", "[1]"), "--keep-going requires --each"),
        (("--each", "--trace"), "--each and --trace"),
        (("--wait-for-workers", "1s"), "requires --on"),
    ],
)
def test_options_that_do_not_fit_are_refused(holon, flows_file, options, words):
    ended = holon("run", f"{flows_file}:shout", *options)
    assert ended.code == 2
    assert words in ended.err


def test_an_item_that_raises_cancelled_error_fails_alone(run):
    done = run("give_up", "-", "--keep-going", stdin="[1, 0, 2]")
    assert json.loads(done.out) == [1, 2]
    assert "CancelledError" in done.err


def test_a_failure_cancels_the_later_items_while_an_earlier_one_still_runs(holon, write):
    write(
        "late.py",
        """
        import asyncio
        from holon_actors import flow

        started, cancelled = asyncio.Event(), asyncio.Event()

        @flow
        async def send(x: int) -> None:
            if x == 0:
                await cancelled.wait()
            elif x == 1:
                await started.wait()
                raise ValueError("bad row")
            else:
                try:
                    started.set()
                    await asyncio.Event().wait()
                finally:
                    cancelled.set()
        """,
    )
    ended = holon("run", "late.py:send", "--each", "--max-concurrency", "3", "--input", "[0,1,2]")
    assert ended.code == 1
    assert "item 1" in ended.err
