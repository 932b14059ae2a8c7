"""The defaults of fields and parameters, for a blank cell of a CSV file and for no input."""

import json

import pytest

from holon_actors.cli.main import cli
from tests.cli.conftest import runner

SOURCE = """
from dataclasses import astuple, dataclass
from holon_actors import flow, flows

@dataclass
class Line:
    price: float
    name: str = "unnamed"
    quantity: int = 1
    year: int | None = 2000

def values(price: float, name: str = "unnamed", quantity: int = 1, year: int | None = 2000):
    return [price, name, quantity, year]

@flow
def whole(lines: list[Line]) -> list:
    return [astuple(line) for line in lines]

by_row = flows.map(values)
"""


def run(tmp_path, name: str, rows: str):
    (tmp_path / "blank_cells.py").write_text(SOURCE)
    (tmp_path / "lines.csv").write_text(f"price,name,quantity,year\n{rows}")
    target = f"{tmp_path}/blank_cells.py:{name}"
    return runner().invoke(cli, ["run", target, "--input", f"{tmp_path}/lines.csv"])


@pytest.mark.parametrize("name", ["whole", "by_row"])
def test_a_blank_cell_is_text_or_none_or_the_default_as_its_type_allows(tmp_path, name):
    ended = run(tmp_path, name, "1.5,,,\n2,tea,3,1999\n")
    assert json.loads(ended.stdout) == [[1.5, "", 1, None], [2.0, "tea", 3, 1999]]


@pytest.mark.parametrize("name", ["whole", "by_row"])
def test_a_blank_cell_without_a_default_is_reported_as_it_is(tmp_path, name):
    ended = run(tmp_path, name, ",tea,,\n")
    assert (ended.exit_code, "price" in ended.stderr, "got ''" in ended.stderr) == (2, True, True)


def test_without_input_a_field_gives_its_default(tmp_path):
    source = "from pydantic import Field\nfrom holon_actors import flow\n"
    file = tmp_path / "field_default.py"
    file.write_text(f"{source}@flow\ndef limit(n: int = Field(10, le=100)): return n\n")
    assert runner().invoke(cli, ["run", str(file)]).stdout.strip() == "10"
