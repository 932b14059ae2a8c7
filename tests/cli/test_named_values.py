"""Input as `NAME=VALUE`."""

from dataclasses import dataclass
from datetime import datetime
from typing import Any

import pytest

from holon_actors.cli.errors import InputRejected
from holon_actors.cli.input.arguments import FlowInput
from holon_actors.cli.input.run_input import read_values
from holon_actors.flows import FlowInputError, coerce_input, flow


@pytest.fixture(autouse=True)
def _in_a_folder_of_its_own(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@dataclass
class Part:
    name: str
    quantity: int = 1


@flow
def order(code: str, count: int = 1, due: datetime | None = None, tags: list[str] = ()) -> list:  # type: ignore[assignment]
    return [code, count, due and due.year, list(tags)]


@flow
def show(part: Part) -> str:
    return f"{part.name} {part.quantity}"


@flow
def echo(value: Any) -> Any:
    return value


@flow
def size(data: bytes) -> int:
    return len(data)


@flow
def options(**values: int | str) -> dict:
    return values


def result(taker, *sources):
    fitted, notes = read_values(FlowInput(taker, 1000), sources)
    return taker.apply(coerce_input(taker, fitted.value)), notes


@pytest.mark.parametrize(
    ("taker", "sources", "value"),
    [
        (order, ["code=12"], ["12", 1, None, []]),
        (order, ["count=5", "code=007"], ["007", 5, None, []]),
        (order, ["code=a=b", "due=2024-03-01"], ["a=b", 1, 2024, []]),
        (order, ["code=", 'tags=["x", "y"]', "due=null"], ["", 1, None, ["x", "y"]]),
        (show, ["name=12", "quantity=5"], "12 5"),
        (show, ['part={"name": "bolt"}'], "bolt 1"),
        (echo, ["value=5"], 5),
        (echo, ["value=ada"], "ada"),
        (size, ["aGk="], 4),
        (options, ["a=1", "b=x"], {"a": 1, "b": "x"}),
    ],
)
def test_values_are_what_the_types_of_their_names_accept(taker, sources, value):
    assert result(taker, *sources) == (value, ())


@pytest.mark.parametrize(
    ("taker", "sources", "says"),
    [
        (
            order,
            ["cod=12"],
            "'cod': no such parameter: the flow takes code, count, due, tags",
        ),
        (
            show,
            ["name=a", "quantitty=5"],
            "'quantitty': no such parameter: the flow takes name",
        ),
        (echo, ["a=1"], "the flow takes value; to pass text that contains ="),
        (order, ["code=1", "code=2"], "input 'code': specified twice"),
        (order, ["5", "code=2"], "input '5': not NAME=VALUE"),
        (order, ['code="a'], "input 'code': not JSON"),
    ],
)
def test_unclear_names_and_values_are_refused(taker, sources, says):
    with pytest.raises(InputRejected) as caught:
        result(taker, *sources)
    assert says in str(caught.value)


def test_a_value_that_fits_in_no_way_is_refused_by_the_flow():
    fitted, _ = read_values(FlowInput(order, 1000), ["code=1", "count=many"])
    assert fitted.value == {"code": "1", "count": "many"}
    with pytest.raises(FlowInputError, match="'count'"):
        coerce_input(order, fitted.value)


def test_of_several_other_values_the_last_one_counts():
    assert result(echo, "1", "2") == (2, ("only the last --input is used: '2'",))


def test_a_file_with_such_a_name_is_read(tmp_path):
    (tmp_path / "value=5").write_text("6")
    assert result(echo, "value=5")[0] == 6
