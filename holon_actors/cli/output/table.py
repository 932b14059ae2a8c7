"""Draws rows as a text table. `rows.py` converts values to rows."""

from collections.abc import Sequence
from io import StringIO
from typing import Any

from holon_actors.cli.output.rows import Row
from holon_actors.cli.output.terminal_text import json_line, visible

# The width of tables in files and pipes, where nothing is cut off.
UNBOUNDED_WIDTH = 10_000

DIGITS = 6  # a float is rounded to this many digits after the decimal point
ROUNDED_FROM = 1e-3  # smaller floats are not rounded


def table_text(
    rows: Sequence[Row],
    *,
    of: str = "rows",
    title: str | None = None,
    width: int | None = None,
    whole: Sequence[str] = (),
) -> str:
    """Return `rows` as a text table. The columns are the keys, in the order of appearance.

    `of` names the rows, such as "actors", for the text that there are none. `width` is the longest
    line in cells; without it nothing is cut off. The columns named in `whole` are cut off last.
    """
    if not rows:
        return f"(no {of})"
    # These are imported here because rich is slow to import, and most commands print no table.
    from rich.box import SIMPLE  # noqa: PLC0415
    from rich.console import Console  # noqa: PLC0415
    from rich.table import Table  # noqa: PLC0415
    from rich.text import Text  # noqa: PLC0415

    names = list(dict.fromkeys(name for row in rows for name in row))
    table = Table(box=SIMPLE, title=title, title_justify="left", title_style="", pad_edge=False)
    for name in names:
        is_numeric = all(_is_number(row.get(name)) for row in rows)
        table.add_column(
            Text(visible(name)), justify="right" if is_numeric else "left", no_wrap=name in whole
        )
    for row in rows:
        table.add_row(*(Text(_cell(row.get(name))) for name in names))

    text = StringIO()
    Console(file=text, width=width or UNBOUNDED_WIDTH, color_system=None).print(table)
    lines = (line.rstrip() for line in text.getvalue().splitlines())
    return "\n".join(line for line in lines if line)


def _is_number(value: Any) -> bool:
    return value is None or (isinstance(value, (int, float)) and not isinstance(value, bool))


def _cell(value: Any) -> str:
    match value:
        case None:
            return ""
        case bool():
            return "yes" if value else "no"
        case float():
            rounded = value if abs(value) < ROUNDED_FROM else round(value, DIGITS)
            return repr(rounded)
        case str():
            return visible(value)
        case int():
            return str(value)
        case _:
            return visible(json_line(value))
