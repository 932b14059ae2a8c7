"""The sources of input, and the errors for input that cannot be used."""

import io
import sys

import pytest

from holon_actors.cli.errors import InputMissing, InputRejected
from holon_actors.cli.input.documents import looks_like_file, read_document, read_file, read_stdin

LIMIT = 1000


@pytest.fixture(autouse=True)
def _in_a_folder_of_its_own(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def test_a_dash_is_stdin(monkeypatch):
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"[1]")))
    assert read_stdin("input", LIMIT).value == [1]


def test_the_ending_of_a_file_tells_its_format_unless_one_is_given(tmp_path):
    (tmp_path / "rows.csv").write_text("name;price\nbolt;1,5\n")
    (tmp_path / "rows.txt").write_text("name;price\nbolt;1,5\n")
    rows = [{"name": "bolt", "price": "1,5"}]
    assert read_file("rows.csv", "input file", LIMIT).value == rows
    assert read_file("rows.txt", "input file", LIMIT, form="csv").value == rows
    with pytest.raises(InputRejected, match=r"not JSON.*--input-format"):
        read_file("rows.txt", "input file", LIMIT)


@pytest.mark.parametrize("ending", ["csv", "jsonl", "yaml", "toml"])
def test_json_in_a_file_with_another_ending_is_read_as_json(tmp_path, ending):
    name = f"data.{ending}"
    (tmp_path / name).write_text('{"x": 1}')
    assert read_file(name, "input file", LIMIT).value == {"x": 1}


def test_one_line_of_json_lines_is_a_value_or_a_list(tmp_path):
    (tmp_path / "one.jsonl").write_text('{"x": 1}\n')
    document = read_file("one.jsonl", "input file", LIMIT)
    assert (document.value, document.other.value) == ({"x": 1}, [{"x": 1}])
    assert read_file("one.jsonl", "input file", LIMIT, form="jsonl").value == [{"x": 1}]


@pytest.mark.parametrize("name", ["data.json", "2024.json", "-1/x.json", "a" * 5000, "nul\0.json"])
def test_a_missing_file_is_named(name):
    with pytest.raises(InputMissing) as caught:
        read_file(name, "input file", LIMIT)
    assert repr(name) in str(caught.value)


def test_a_folder_is_not_an_input_file(tmp_path):
    with pytest.raises(InputMissing, match="is a directory"):
        read_file(str(tmp_path), "input file", LIMIT)


@pytest.mark.parametrize(
    ("content", "says"),
    [
        (b"", "not JSON: empty"),
        (b'{"a": 1,\n "b": }', "line 2 column 7"),
        (b"[1, NaN]", "NaN is not a JSON number"),
        (b"[1e999]", "1e999 is too large"),
        (b"-" + b"9" * 5000 + b".5", "99.5 is too large"),
        (b"[1] 2", "Extra data"),
        (b'"\xff"', "not UTF-8 at line 1"),
        (b"[" * 500_000, "nested too deeply"),
        (b"1" * 5000, "not JSON"),
    ],
)
def test_text_that_is_not_json_is_refused_with_its_place(content, says):
    with pytest.raises(InputRejected) as caught:
        read_document(content, "input file 'data.json'", 1_000_000)
    assert str(caught.value).startswith("input file 'data.json': ")
    assert says in str(caught.value)


def test_a_larger_file_than_allowed_is_refused_unread(tmp_path):
    (tmp_path / "data.json").write_bytes(b" " * LIMIT)
    with pytest.raises(InputRejected, match="not JSON"):
        read_file("data.json", "input file", LIMIT)
    (tmp_path / "data.json").write_bytes(b" " * (LIMIT + 1))
    with pytest.raises(InputRejected, match="larger than 1000 bytes"):
        read_file("data.json", "input file", LIMIT)


def test_an_endless_stdin_is_refused_without_being_read_whole(monkeypatch):
    class Endless(io.RawIOBase):
        def readable(self):
            return True

        def readinto(self, buffer):
            buffer[:] = b"1" * len(buffer)
            return len(buffer)

    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BufferedReader(Endless())))
    with pytest.raises(InputRejected, match="stdin: larger than 1000 bytes"):
        read_stdin("input", LIMIT)


@pytest.mark.parametrize("name", ["a.json", "ROWS.CSV", "a/b", "./x", "..", "x.yaml.gz", "x.txt"])
def test_names_of_files_are_known_by_a_slash_or_an_ending(name):
    assert looks_like_file(name)


@pytest.mark.parametrize(
    "text", ["ada", "2024-03-01", "1.5", "http://a.org/b.json", '"a/b"', "[1]"]
)
def test_other_text_looks_like_no_file(text):
    assert not looks_like_file(text)
