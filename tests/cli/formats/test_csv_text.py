"""Tables as spreadsheets and people save them."""

import pytest

from holon_actors.cli.errors import InputRejected
from holon_actors.cli.formats.csv_text import parse_csv

ROWS = [{"name": "bolt", "price": "1,5"}, {"name": "nut", "price": "07"}]


@pytest.mark.parametrize(
    "text",
    [
        'name,price\nbolt,"1,5"\nnut,07\n',
        "name;price\r\nbolt;1,5\r\nnut;07\r\n",
        "name\tprice\nbolt\t1,5\nnut\t07",
        "name|price\nbolt|1,5\nnut|07",
        "name;price\rbolt;1,5\rnut;07\r",
        'sep=,\r\nname,price\r\nbolt,"1,5"\r\nnut,07\r\n',
        'name , price\nbolt, "1,5"\nnut,07\n',
        "name;price;;\nbolt;1,5;;\nnut;07;;\n;;;\n\n  \n",
        "name;price\n\nbolt;1,5\n;\nnut;07\n",
    ],
)
def test_a_table_is_read_however_it_was_saved(text):
    assert parse_csv(text, "here") == ROWS


def test_cells_in_quotes_may_have_line_breaks_quotes_and_any_length():
    text = f'name,note\nbolt,"two\nlines, ""quoted"""\nnut,{"x" * 200_000}\n'
    found = parse_csv(text, "here")
    assert [row["note"] for row in found] == ['two\nlines, "quoted"', "x" * 200_000]


def test_blanks_after_the_delimiters_are_no_part_of_cells():
    rows = parse_csv("name, price, made\nbolt, 5, 2024-03-01\n", "here")
    assert rows == [{"name": "bolt", "price": "5", "made": "2024-03-01"}]
    assert parse_csv("name,note\nbolt, 5\n", "here") == [{"name": "bolt", "note": " 5"}]


@pytest.mark.parametrize("text", ["name;price\nbolt;1.234\n", 'sep=;\nprice\n"-1.234"'])
def test_without_types_a_point_that_may_group_thousands_is_rejected(text):
    with pytest.raises(InputRejected, match=r"line \d, column 'price': the cell is ambiguous"):
        parse_csv(text, "here")


@pytest.mark.parametrize("text", ["a,b\n1,1.234\n", "a\tb\n1\t1.234\n", "a;b\n1;1.234\n2;0.5\n"])
def test_a_decimal_point_stays(text):
    assert parse_csv(text, "here")[0]["b"] == "1.234"


def test_a_single_column_keeps_empty_cells_in_quotes():
    assert parse_csv('name\nada\n""\n\n', "here") == [{"name": "ada"}, {"name": ""}]


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("", "empty"),
        ("name,name\na,b", "line 1: two columns are named 'name'"),
        ("name,,price\na,b,c", "line 1: column 2 has no name"),
        ("a,b,\n1,2,3", "line 2 has the wrong number of cells (3, the header has 2)"),
        ('a,b\n"x\ny",2\n1', "line 4 has the wrong number of cells (1, the header has 2)"),
        ("Prices of May\nname;price\nbolt;1", "title"),
        ("Prices of May\n\nname,price\nbolt,1", "title"),
        ("Prices of May;\nname;price\nbolt;1", "line 2 has the wrong number of cells"),
        ("Prices\n\nof,May\nname,price\nbolt,1", "a title"),
        ("price\n1,5\n2,5", "quotes missing"),
        ("1,2\n3,4", "numbers only: a header"),
        ("a;b,c\n1;2,3", "comma or semicolon"),
        ('a,b\n1,"2\n', "unexpected end of data at line 2"),
        ('sep=,\na,b\n"1"x,2\n', "at line 3"),
    ],
)
def test_a_table_that_could_be_misread_is_refused(text, says):
    with pytest.raises(InputRejected) as caught:
        parse_csv(text, "here")
    assert says in str(caught.value)
