"""A command that gets a file with several flows takes the one that is named like the file."""

import json

import pytest

from holon_actors.cli.servers.served_flows import flow_to_call

FLOWS = """
from holon_actors import flow

@flow
def split(text: str) -> list[str]:
    return text.split()

@flow
def count(words: list[str]) -> int:
    return len(words)

length = split | count
"""


@pytest.fixture(autouse=True)
def _files(holon, tmp_path):
    (tmp_path / "length.py").write_text(FLOWS)
    (tmp_path / "words.py").write_text(FLOWS)
    (tmp_path / "cases.json").write_text('[{"name": "two[0]", "input": "a b", "expected": 2}]')


def test_run_takes_the_default_and_reports_it_by_that_name(holon):
    ended = holon("run", "length.py", "--input", '"a b c"')
    assert (ended.code, json.loads(ended.out)) == (0, 3)
    assert "length finished" in ended.err


def test_a_job_or_a_consumer_gets_the_default_and_not_the_first_flow(tmp_path):
    called = flow_to_call(str(tmp_path / "length.py"))
    assert (called.meta.name, called("a b c")) == ("length", 3)


def test_visualize_and_test_take_the_default(holon):
    assert "count" in holon("visualize", "length.py").out
    assert holon("test", "length.py", "--test-cases", "cases.json").code == 0


def test_a_name_outranks_the_default(holon):
    assert json.loads(holon("run", "length.py:split", "--input", '"a b"').out) == ["a", "b"]


def test_a_file_without_such_a_flow_stays_ambiguous(holon):
    ended = holon("run", "words.py", "--input", '"a"')
    assert ended.code == 3
    assert "name one like the file" in ended.err


@pytest.mark.parametrize("pattern", ["two[0]", "two", "t*", "o[0"])
def test_a_filter_finds_a_case_with_brackets_in_its_name(holon, pattern):
    ended = holon("test", "length.py", "--test-cases", "cases.json", "--filter", pattern)
    assert ended.code == 0, ended.err


@pytest.mark.parametrize("text", ["[draft] plan", "{name} plan"])
def test_a_named_string_may_start_like_json(holon, text):
    ended = holon("run", "length.py", "--input", f"text={text}")
    assert (ended.code, json.loads(ended.out)) == (0, 2)


def test_a_named_list_with_malformed_json_is_still_rejected(holon):
    ended = holon("run", "length.py:count", "--input", "words=[draft]")
    assert ended.code == 2
    assert "not JSON" in ended.err


def test_an_input_under_the_name_of_the_only_parameter_gets_advice(holon):
    ended = holon("run", "length.py:count", "--input", '{"words": ["a"]}')
    assert ended.code == 2
    assert "takes the value itself" in ended.err


def test_markdown_is_mermaid_in_a_code_block(holon):
    mermaid = holon("visualize", "length.py", "--format", "mermaid").out
    assert (
        holon("visualize", "length.py", "--format", "markdown").out == f"```mermaid\n{mermaid}```\n"
    )


@pytest.mark.parametrize(
    ("file", "form", "advice"),
    [
        ("flow.md", "mermaid", "--format markdown"),
        ("flow.svg", "dot", "--format svg"),
        ("flow.png", "dot", "--format svg"),
        ("flow.dot", "dot", None),
        ("flow.txt", "mermaid", None),
    ],
)
def test_an_extension_of_another_format_gets_a_note_and_changes_no_byte(
    holon, tmp_path, file, form, advice
):
    ended = holon("visualize", "length.py", "--format", form, "--output", file)
    assert (tmp_path / file).read_text() == holon("visualize", "length.py", "--format", form).out
    assert advice in ended.err if advice else "note" not in ended.err


def test_run_builds_a_flow_once(holon, tmp_path):
    builder = """
def __getattr__(name):
    if name != "built":
        raise AttributeError(name)
    print("building")
    return split | count
"""
    (tmp_path / "lazy.py").write_text(FLOWS + builder)
    ended = holon("run", "lazy.py:built", "--input", '"a b"')
    assert (json.loads(ended.out), ended.err.count("building")) == (2, 1)
