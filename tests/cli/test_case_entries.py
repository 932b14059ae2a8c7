"""Test cases in every format."""

import pytest

from holon_actors.cli.cases.case import case_entries
from holon_actors.cli.errors import InputRejected
from holon_actors.cli.formats import Document, parse_text

ENTRY = {"name": "adds", "input": [1, 2], "expected": 3}


@pytest.mark.parametrize(
    ("form", "text"),
    [
        ("json", '[{"name": "adds", "input": [1, 2], "expected": 3}]'),
        ("json", '{"cases": [{"name": "adds", "input": [1, 2], "expected": 3}]}'),
        ("jsonl", '{"name": "adds", "input": [1, 2], "expected": 3}\n'),
        ("toml", '[[cases]]\nname = "adds"\ninput = [1, 2]\nexpected = 3\n'),
    ],
)
def test_the_entries_are_a_list_in_every_format(form, text):
    assert case_entries(parse_text(text, "here", form), "here") == [ENTRY]


def test_a_single_json_line_is_one_case():
    document = Document(ENTRY, other=Document([ENTRY], has_rows=True))
    assert case_entries(document, "here") == [ENTRY]


def test_cells_are_json_or_text_and_may_be_empty():
    text = "name;input;expected;error;approx\n1;5;x y;;\n2;ada;;true;\n3;{};0.1;;0.5\n"
    first, second, third = case_entries(parse_text(text, "here", "csv"), "here")
    assert (first["name"], first["expected"].value, "error" in first) == ("1", "x y", False)
    assert (first["input"].value, first["input"].other.value) == (5, "5")
    assert (second["input"].value, second["error"]) == ("ada", True)
    assert (third["input"].value, third["approx"]) == ({}, 0.5)
    with pytest.raises(InputRejected, match="here, case 0, key 'input': not JSON"):
        case_entries(parse_text("input;expected\n[1;2", "here", "csv"), "here")
