"""One mistyped cell of a spreadsheet never changes the numbers of the other rows."""

import json

import pytest

FLOWS = """
from pydantic import BaseModel
from holon_actors import flow

class Stock(BaseModel):
    pieces: int | None = None
    weight: float | None = None
    cost: float | None = None

@flow
def values(stock: Stock):
    return [value for value in stock.model_dump().values() if value is not None]
"""

# In these tables, a bar ends a line.
READABLE = {
    "decimal commas": ("pieces;cost|4;2.345,60|5;0,5", [[4, 2345.6], [5, 0.5]]),
    "grouped integers beside them": ("pieces;cost|3.400;1,20|7;2", [[3400, 1.2], [7, 2]]),
    "the same in quotes": ('pieces,cost|3.400,"1,20"|7,2', [[3400, 1.2], [7, 2]]),
    "semicolons and no fractions": ("pieces;cost|3.400;1|7;2", [[3400, 1], [7, 2]]),
    "whole amounts": ("pieces;cost|3.400;9.100.000|7;250.000", [[3400, 9100000], [7, 250000]]),
    "millions": ("pieces,cost|3.400.000,1|7,2", [[3400000, 1], [7, 2]]),
    "three decimals": ("pieces;weight|3.400;2,125|7;0,375", [[3400, 2.125], [7, 0.375]]),
    "spaces": ("pieces;cost|3 400;2 345,60|7;-0,5", [[3400, 2345.6], [7, -0.5]]),
    "apostrophes": ("pieces;cost|3'400;2'345.60|7;0.5", [[3400, 2345.6], [7, 0.5]]),
    "decimal points": ('pieces,cost|"3,400","2,345.60"|7,0.5', [[3400, 2345.6], [7, 0.5]]),
    "decimal points between semicolons": ("weight;cost|1.250;0.5", [[1.25, 0.5]]),
    "decimal points between tabs": ("weight\tcost|1.250\t2.000", [[1.25, 2]]),
    "a whole number between commas": ("pieces,cost|2.000,1.250", [[2, 1.25]]),
    "thousands beside others": ("pieces;cost|2.000;1|1.500;2", [[2000, 1], [1500, 2]]),
    "a mark for each column": ("weight;cost|1.5;2,50|2.25;3,75", [[1.5, 2.5], [2.25, 3.75]]),
}
AMBIGUOUS = {
    "whole thousands": "pieces;cost|2.000;1|3.000;2",
    "whole thousands beside a small count": "pieces;cost|2.000;1|40;2",
    "whole thousands beside decimal points": "pieces;cost|2.000;9.99",
    "whole thousands in quotes": 'pieces;cost|"-2.000";1',
    "whole thousands between tabs": "pieces\tcost|2.000\t1",
    "three decimals between semicolons": "pieces;cost|1;1.250|2;7",
    "a comma among three decimals": 'weight,cost|2.125,1|4.500,1|"6,25",1',
    "the same with semicolons": "weight;cost|2.125;1|4.500;1|6,25;1",
    "a comma before a zero": "weight;cost|2.125;1|4.500;1|6,0;1",
    "a pasted number": "weight;cost|1;14.500|1;15.500|1;2.345,60",
    "a whole mistyped row": "weight;cost|2.125;14.500|4.500;15.500|6,25;8,5",
    "a point among decimal commas": "weight;cost|2,125;1|4,500;1|6.25;1",
    "half a piece": "pieces,cost|4.000,9.99|2.500,1.25",
    "half a piece, with semicolons": "pieces;cost|4.000;9.99|2.500;1.25",
    "half a piece, with decimal commas": "pieces;cost|4,000;9,99|2,500;1,25",
    "half a piece, without other fractions": "pieces,cost|4.000,1|2.500,2",
}


@pytest.fixture
def run(holon, tmp_path):
    (tmp_path / "stock.py").write_text(FLOWS)

    def run(table):
        (tmp_path / "stock.csv").write_text(table.replace("|", "\n"))
        return holon("run", "stock.py", "--each", "--input", "stock.csv")

    return run


@pytest.mark.parametrize("name", READABLE)
def test_a_table_in_one_spelling_has_the_numbers_that_it_shows(run, name):
    table, expected = READABLE[name]
    ended = run(table)
    assert ended.code == 0, ended.err
    assert json.loads(ended.out) == expected


@pytest.mark.parametrize("name", AMBIGUOUS)
def test_a_table_is_rejected_if_a_number_may_be_a_thousand_times_larger(run, name):
    ended = run(AMBIGUOUS[name])
    assert (ended.code, ended.out) == (2, "")
    assert "line 2" in ended.err
    assert "is ambiguous" in ended.err
