"""What was read becomes the input that the types of a flow ask for."""

from datetime import date
from decimal import Decimal
from typing import Any

import pytest

from holon_actors.cli.errors import InputMissing, InputRejected
from holon_actors.cli.formats import Document
from holon_actors.cli.input.arguments import FlowInput
from holon_actors.flows import FlowInputError, coerce_input, flow

LIMIT = 1000


@pytest.fixture(autouse=True)
def _in_a_folder_of_its_own(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@flow
def count(rows: list[dict[str, int]]) -> int:
    return len(rows)


@flow
def count_from(rows: list[dict[str, int]], start: int = 0) -> int:
    return len(rows) + start


@flow
def keys(row: dict[str, int]) -> list[str]:
    return list(row)


@flow
def echo(value: Any) -> Any:
    return value


def test_rows_are_one_argument_also_of_a_flow_with_several():
    rows = [{"a": "1"}, {"a": "2"}, {"a": "3"}]
    for counted in (count, count_from):
        fitted, _ = FlowInput(counted, LIMIT).fit(Document(rows, has_rows=True))
        assert counted.apply(fitted.value) == 3


@flow
def sizes(rows: list[dict[str, int | None]]) -> list[int | None]:
    return [row["a"] for row in rows]


def test_an_empty_cell_is_null_where_the_types_accept_that():
    cells = Document([{"a": "1"}, {"a": ""}], has_rows=True, cells=True)
    fitted, _ = FlowInput(sizes, LIMIT).fit(cells)
    assert sizes.apply(coerce_input(sizes, fitted.value)) == [1, None]
    for refusing in (count, count_from):
        fitted, _ = FlowInput(refusing, LIMIT).fit(cells)
        with pytest.raises(FlowInputError, match="got ''"):
            coerce_input(refusing, fitted.value)
    fitted, _ = FlowInput(echo, LIMIT).fit(cells)
    assert fitted.value == cells.value


@flow
def size(row: dict[str, int | None]) -> int | None:
    return row["a"]


def test_a_flow_for_each_row_gets_null_for_empty_cells_too():
    cells = Document([{"a": ""}, {"a": "1"}, {"a": ""}], has_rows=True, cells=True)
    fitted, _ = FlowInput(size.map(), LIMIT).fit(cells)
    assert size.map().apply(coerce_input(size.map(), fitted.value)) == [None, 1, None]


@pytest.mark.parametrize("taker", [sizes, size.map()])
def test_an_empty_cell_does_not_hide_the_one_that_is_wrong(taker):
    cells = Document([{"a": ""}, {"a": "x"}], has_rows=True, cells=True)
    fitted, _ = FlowInput(taker, LIMIT).fit(cells)
    with pytest.raises(FlowInputError, match="got 'x'"):
        coerce_input(taker, fitted.value)


ONE = {"a": 1}
ONE_LINE = Document(ONE, other=Document([ONE], has_rows=True), other_note="a value")


@pytest.mark.parametrize(
    ("taker", "value", "notes"),
    [(count, [ONE], ()), (keys, ONE, ()), (echo, ONE, ("a value",))],
)
def test_of_two_readings_the_types_choose(taker, value, notes):
    fitted, told = FlowInput(taker, LIMIT).fit(ONE_LINE)
    assert (fitted.value, told) == (value, notes)


@flow
def greet(name: str) -> str:
    return f"hello {name}"


@flow
def next_year(year: int) -> int:
    return year + 1


@flow
def days(since: date, until: date = date(2024, 3, 2)) -> int:
    return (until - since).days


@flow
def price(amount: Decimal) -> str:
    return str(amount)


@flow
def either(value: int | str) -> str:
    return repr(value)


def result(taker, source):
    fitted, notes = FlowInput(taker, LIMIT).read(source)
    return taker.apply(coerce_input(taker, fitted.value)), notes


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ('{"x": 1}', {"x": 1}),
        (" [1, 2]", [1, 2]),
        ('"text"', "text"),
        ("5", 5),
        ("-2.5e3", -2500.0),
        ("true", True),
        ("null", None),
    ],
)
def test_json_on_the_command_line_is_the_input(text, value):
    assert result(echo, text) == (value, ())


@pytest.mark.parametrize(
    ("taker", "text", "value"),
    [
        (greet, "ada", "hello ada"),
        (greet, "2024", "hello 2024"),
        (greet, "007", "hello 007"),
        (greet, "1.50", "hello 1.50"),
        (greet, "true", "hello true"),
        (greet, "https://a.org/b.json", "hello https://a.org/b.json"),
        (next_year, "2024", 2025),
        (days, "2024-03-01", 1),
        (days, "20240301", 1),
        (price, "0.10", "0.10"),
        (either, "5", "5"),
        (either, "05", "'05'"),
    ],
)
def test_plain_text_is_for_flows_that_accept_it(taker, text, value, tmp_path):
    assert result(taker, text) == (value, ())
    if "/" not in text:
        (tmp_path / text).mkdir()  # a folder is no input
        assert result(taker, text) == (value, ())


def test_text_for_an_untyped_parameter_may_be_a_misspelt_file():
    assert result(echo, "rows") == ("rows", ("'rows' is not a file, so it is read as text",))


def test_a_file_is_read_even_when_its_name_looks_like_a_value(tmp_path):
    for name in ("data.json", "5", "true", "[1]", "ada"):
        (tmp_path / name).write_text('{"from": "file"}')
        value, notes = result(echo, name)
        assert value == {"from": "file"}
        assert bool(notes) == (name != "data.json")
    (tmp_path / "ada").write_text('"bob"')
    value, (note,) = result(greet, "ada")
    assert value == "hello bob"
    assert note == "'ada' is read as a file; for the text, pass --input name=ada"
    (tmp_path / "ada").write_text("Dear Ada")
    with pytest.raises(InputRejected, match=r"not JSON.*; for the text, pass --input name=ada"):
        result(greet, "ada")


@pytest.mark.parametrize(
    ("taker", "source", "says"),
    [
        (next_year, "years", "'years': no such file"),
        (next_year, "years.csv", "'years.csv': no such file"),
        (next_year, "2024.json", "'2024.json': no such file"),
        (next_year, "a" * 900, "too long"),
        (next_year, "nul\0", "nul"),
        (greet, "ada.json", "no such file; for text, write '\"ada.json\"'"),
        (greet, ".", "is a directory; for text"),
    ],
)
def test_what_can_only_be_a_file_has_to_exist(taker, source, says):
    with pytest.raises(InputMissing) as caught:
        FlowInput(taker, LIMIT).read(source)
    assert says in str(caught.value)


@pytest.mark.parametrize(
    ("taker", "source", "says"),
    [
        (greet, "", "empty"),
        (greet, '{"name": "ada"', "not JSON"),
        (next_year, "2024-03-01", "not JSON: Extra data at line 1 column 5; as text: Input should"),
        (greet, "\udcff", "not UTF-8"),
        (count, "[" + "1," * LIMIT + "1]", "inline input: larger than 1000 bytes"),
    ],
)
def test_broken_values_are_refused(taker, source, says):
    with pytest.raises(InputRejected) as caught:
        FlowInput(taker, LIMIT).read(source)
    assert says in str(caught.value)


def test_null_is_never_the_text_null():
    fitted, _ = FlowInput(greet, LIMIT).read("null")
    assert fitted.value is None
