"""Writes a drawing as a Mermaid flowchart.

A `Drawing` is a diagram of boxes, frames and arrows that is independent of any format.
"""

import re
from collections.abc import Iterator

from holon_actors.viz.drawing import Arrow, Box, Drawing, Item, Subgraph

# Beside letters and digits, only these ASCII characters are written as they are. All others may
# have a meaning in Mermaid, Markdown or HTML.
PLAIN = frozenset(" .,:()=-+/'")
# Some versions of Mermaid read a label as Markdown. This matches the start of a list or of a link.
# Each alternative has two groups: the text before the character to mask, and that character.
LIST_OR_LINK = re.compile(r"(^ *\d*)([-+.)])(?= |<|$)|()(:)(?=//)|([wW]{3})(\.)")
# Mermaid takes a line with one of these words and `:...#` for a colour, and drops its last `;`.
STYLE_WORD = re.compile(r"style|classDef")
COLON_BEFORE_ENTITY = re.compile(r":(?=\S*#)")


def to_mermaid(drawing: Drawing) -> str:
    """Return `drawing` as a Mermaid flowchart."""
    lines = ["flowchart LR", *_item(drawing.item, "    ")]
    lines.extend(f"    {_arrow(arrow)}" for arrow in drawing.arrows)
    lines.extend(f"    style {box.id} fill:{box.fill}" for box in _boxes(drawing.item) if box.fill)
    return "\n".join(lines)


def quote(*lines: str) -> str:
    """Return `lines` as a single Mermaid label. Characters with a meaning become numbered
    entities.
    """
    text = "<br/>".join("".join(map(_character, line)) for line in lines) or " "
    text = LIST_OR_LINK.sub(_masked, text)
    if STYLE_WORD.search(text):
        text = COLON_BEFORE_ENTITY.sub("#58;", text)
    return f'"{text}"'


def _masked(match: re.Match[str]) -> str:
    """Return a match of `LIST_OR_LINK` with its special character as a numbered entity."""
    before, character = (group for group in match.groups() if group is not None)
    return f"{before}#{ord(character)};"


def _character(character: str) -> str:
    if character.isalnum() or character in PLAIN or ord(character) > 0x7F:
        return character
    return f"#{ord(character)};"


def _item(item: Item, indent: str) -> Iterator[str]:
    match item:
        case Subgraph(id=name, title=title, items=items):
            yield f"{indent}subgraph {name}[{quote(title)}]"
            for inner in items:
                yield from _item(inner, indent + "    ")
            yield f"{indent}end"
        case Box(id=name, shape="point"):
            yield f'{indent}{name}((" "))'
        case Box(id=name, lines=lines, shape="decision"):
            yield f"{indent}{name}{{{quote(*lines)}}}"
        case Box(id=name, lines=lines):
            yield f"{indent}{name}[{quote(*lines)}]"


def _boxes(item: Item) -> Iterator[Box]:
    if isinstance(item, Box):
        yield item
        return
    for inner in item.items:
        yield from _boxes(inner)


def _arrow(arrow: Arrow) -> str:
    label = f"|{quote(arrow.label)}|" if arrow.label else ""
    return f"{arrow.source} -->{label} {arrow.target}"
