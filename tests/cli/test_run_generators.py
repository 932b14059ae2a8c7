"""The commands that run a generator flow in this process, or in its worker processes."""

import json
import signal

import pytest

pytestmark = pytest.mark.system

FLOWS = """
import asyncio, itertools, pathlib, time
from holon_actors import flow

@flow
def squares(count: int):
    print("begun")
    for number in range(abs(count)):
        yield {"square": number * number}
    if count < 0:
        raise KeyError("negative")

@flow
async def async_squares(count: int):
    for each in squares(count):
        await asyncio.sleep(0)
        yield each

@flow
async def parse(text: str) -> int:
    return int(text)

staged = flow(parse | squares.with_meta(isolation="process"), name="staged")

@flow
def endless():
    try:
        yield from itertools.count()
    finally:
        pathlib.Path("closed").touch()

@flow
async def stuck():
    yield 0
    await asyncio.Event().wait()

@flow
def flaky():
    yield "first"
    if not pathlib.Path("tried").exists():
        pathlib.Path("tried").touch()
        raise ConnectionError
    yield "second"

@flow
def reused():
    item = {}
    for data in (b"hi", b"ho"):
        item["data"] = data
        yield item

@flow
def odd():
    yield 1
    yield object()
"""
SQUARES = [{"square": 0}, {"square": 1}, {"square": 4}]
PLACES = [
    ("squares", "thread"),
    ("squares", "inline"),
    ("squares", "process"),
    ("async_squares", "loop"),
    ("async_squares", "thread"),
    ("async_squares", "process"),
]


@pytest.fixture(autouse=True)
def _flows(write):
    write("items.py", FLOWS)


def lines(text):
    return [json.loads(line) for line in text.splitlines()]


@pytest.mark.matrix
@pytest.mark.parametrize(("name", "isolation"), PLACES)
def test_items_are_printed_also_if_the_generator_fails_after_them(holon, name, isolation):
    run = ("run", f"items.py:{name}", "--isolation", isolation, "--json")
    ended = holon(*run, "--input=3")
    assert (ended.code, lines(ended.out)) == (0, SQUARES)
    ended = holon(*run, "--input=-3")
    assert (ended.code, lines(ended.out)) == (1, SQUARES)
    assert json.loads(ended.err.splitlines()[-1])["error"]["type"] == "KeyError"
    assert holon(*run, "--input=[]").code == 2


def test_a_last_stage_with_a_process_of_its_own_is_streamed(holon):
    ended = holon("run", "items.py:staged", "--json", '--input="3"')
    assert (ended.code, lines(ended.out)) == (0, SQUARES)


@pytest.mark.matrix
@pytest.mark.parametrize("isolation", ["thread", "process"])
def test_a_file_and_each_get_lists_of_the_generators_that_finish(holon, tmp_path, isolation):
    run = ("run", "items.py:squares", "--isolation", isolation)
    assert holon(*run, "--input=-3", "--output=out.json").code == 1
    assert not (tmp_path / "out.json").exists()
    assert holon(*run, "--input=3", "--output=out.json").out == ""
    assert json.loads((tmp_path / "out.json").read_text()) == SQUARES
    ended = holon(*run, "--each", "--keep-going", "--input=[0, -2, 3]")
    assert (ended.code, json.loads(ended.out)) == (1, [[], SQUARES])


@pytest.mark.matrix
@pytest.mark.parametrize("isolation", ["thread", "process"])
def test_a_retry_repeats_no_item_on_stdout_or_in_a_list(holon, tmp_path, isolation):
    run = ("run", "items.py:flaky", "--retries=1", "--json", "--isolation", isolation)
    ended = holon(*run)
    assert (ended.code, lines(ended.out)) == (1, ["first"])
    (tmp_path / "tried").unlink()
    holon(*run, "--output=out.json")
    assert json.loads((tmp_path / "out.json").read_text()) == ["first", "second"]


@pytest.mark.parametrize("isolation", ["thread", "process"])
def test_a_file_has_each_item_as_it_was_yielded_and_marks_its_bytes(holon, tmp_path, isolation):
    holon("run", "items.py:reused", "--isolation", isolation, "--json", "--output=out.json")
    written = (tmp_path / "out.json").read_text()
    assert written == '[{"data": "\\u0061Gk="}, {"data": "\\u0061G8="}]\n'


@pytest.mark.parametrize("isolation", ["thread", "process"])
def test_an_item_that_is_not_json_ends_the_run(holon, isolation):
    ended = holon("run", "items.py:odd", "--isolation", isolation)
    assert (ended.code, ended.out) == (1, "1\n")
    assert "is not JSON" in ended.err


@pytest.mark.matrix
@pytest.mark.parametrize(
    ("name", "isolation"),
    [("endless", "thread"), ("endless", "inline"), ("endless", "process"), ("stuck", "loop")],
)
@pytest.mark.parametrize("end", ["pipe", "interrupt"])
def test_a_closed_pipe_or_ctrl_c_ends_an_endless_run(start_holon, tmp_path, name, isolation, end):
    process = start_holon("run", f"items.py:{name}", "--isolation", isolation)
    assert process.stdout.readline() == "0\n"
    if end == "pipe":
        process.stdout.close()
    else:
        process.send_signal(signal.SIGINT)
    assert process.wait(50) == (0 if end == "pipe" else 130)
    assert "Traceback" not in process.stderr.read()
    # The command does not wait for the thread or the process of a cancelled flow.
    if isolation == "inline":
        assert (tmp_path / "closed").exists()


@pytest.mark.parametrize("name", ["squares", "async_squares"])
def test_test_cases_and_the_debugger_see_the_list_of_items(holon, write, name):
    cases = [{"input": 3, "expected": SQUARES}, {"input": -1, "error": "KeyError"}]
    assert (
        holon(
            "test", f"items.py:{name}", "--test-cases", write("cases.json", json.dumps(cases))
        ).code
        == 0
    )
    ended = holon("debug", f"items.py:{name}", "--input=3", "--json", stdin="")
    assert (ended.code, lines(ended.out)[-1]["result"]) == (0, SQUARES)
    assert holon("debug", f"items.py:{name}", "--input=-3", stdin="").code == 1
