"""A diagram that is independent of its format: boxes in nested frames, and arrows between boxes.

`flow_drawing` makes one from a flow, and `system_drawing` from a running system. `graph` writes it
as DOT, and `mermaid` as a Mermaid flowchart.
"""

from dataclasses import dataclass
from typing import Literal, TypeAlias

LINE_LIMIT = 60


@dataclass(frozen=True)
class Box:
    """A leaf of the diagram. A "point" has no text; a "decision" chooses one of its arrows.

    `fill` is a colour such as "#ffcc99", or "" for the usual one.
    """

    id: str
    lines: tuple[str, ...] = ()
    shape: Literal["leaf", "point", "decision"] = "leaf"
    fill: str = ""


@dataclass(frozen=True)
class Subgraph:
    """A frame with a title around its items."""

    id: str
    title: str
    items: tuple[Item, ...]


Item: TypeAlias = Box | Subgraph


@dataclass(frozen=True)
class Arrow:
    """An arrow from the box `source` to the box `target`."""

    source: str
    target: str
    label: str = ""


@dataclass(frozen=True)
class Drawing:
    """A complete diagram. Its ids are valid in every format."""

    title: str
    item: Item
    arrows: tuple[Arrow, ...]


def one_line(text: str) -> str:
    """Return the text as a line of printable characters, cut to `LINE_LIMIT`."""
    line = "".join(map(_printable, text))
    if len(line) <= LINE_LIMIT:
        return line
    return f"{line[: LINE_LIMIT - 3]}..."


def _printable(character: str) -> str:
    return character if character.isprintable() else " "
