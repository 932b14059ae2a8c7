"""Draws the timeline of a failed crash test as SVG, with a vertical line for each job."""

from collections.abc import Iterable, Sequence
from html import escape

from holon_actors.durable.testing import Entry

# These sizes are in pixels.
_ROW = 24  # The height of one entry.
_TOP = 84  # The position of the first entry, below the title.
_MARGIN = 20
_CHARACTER = 7.9  # The width of one character.
_LANE = 16  # The distance between two lanes. A lane is the vertical line of one job.

_LANES_MAX = 12  # Further jobs share the last lane.
_TEXT_MAX = 110  # Longer texts are cut to this number of characters.
_STYLE = """
text { font: 13px ui-monospace, Menlo, Consolas, monospace; fill: #1f2328 }
.page { fill: #fff } .title { font-size: 16px; font-weight: bold } .muted { fill: #59636e }
line { stroke: #d1d9e0; stroke-width: 2 } .band { fill: #ffebe9 }
circle { fill: #59636e } circle.step, circle.turn { fill: #0969da } circle.wait { fill: #9a6700 }
circle.error, circle.fault, text.error, text.fault { fill: #cf222e }
text.fault { font-weight: bold }
@media (prefers-color-scheme: dark) {
  text { fill: #f0f6fc } .page { fill: #0d1117 } .muted, circle { fill: #9198a1 }
  line { stroke: #3d444d } .band { fill: #3c1618 }
  circle.step, circle.turn { fill: #4493f8 } circle.wait { fill: #d29922 }
  circle.error, circle.fault, text.error, text.fault { fill: #ff7b72 }
}
"""


def timeline_svg(point: str, cause: str, entries: Sequence[Entry]) -> str:
    """Return the picture. `point` names the crash point with which the test fails, and `cause` is
    the first line of the error. Each entry is a row: its time, a dot on its lane, the name of that
    lane, and its text.
    """
    lanes = [*dict.fromkeys(entry.lane for entry in entries)]
    lanes_x = _MARGIN + _width(entry.after for entry in entries) + _LANE
    names_x = lanes_x + min(len(lanes), _LANES_MAX) * _LANE
    texts_x = names_x + _width(lanes) + _LANE
    title = _short(f"Fails with: {point}")
    cause = _short(cause)
    # The title has a larger font.
    title_width = _MARGIN + round(_width([title]) * 1.25)
    widths = (texts_x + _width(_short(entry.text) for entry in entries), _MARGIN + _width([cause]))
    width = max(title_width, *widths) + _MARGIN
    height = _TOP + len(entries) * _ROW
    x_of = {lane: lanes_x + min(index, _LANES_MAX - 1) * _LANE for index, lane in enumerate(lanes)}
    rows = [(_TOP + index * _ROW, entry) for index, entry in enumerate(entries)]

    size = f'width="{width}" height="{height}" viewBox="0 0 {width} {height}"'
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} role="img">',
        f"<title>{escape(title)}</title><style>{_STYLE}</style>",
        f'<rect class="page" width="{width}" height="{height}"/>',
        _text(_MARGIN, 26, "title", title),
        _text(_MARGIN, 50, "error", cause),
    ]
    for y, entry in rows:
        if entry.kind == "fault":
            parts.append(
                f'<rect class="band" y="{y - _ROW // 2}" width="{width}" height="{_ROW}"/>'
            )
    for lane, x in x_of.items():
        ys = [y for y, entry in rows if entry.lane == lane]
        parts.append(f'<line x1="{x}" x2="{x}" y1="{ys[0]}" y2="{ys[-1]}"/>')
    previous = None
    for y, entry in rows:
        if entry.after != previous:
            parts.append(_text(_MARGIN, y, "muted", entry.after))
        previous = entry.after
        parts.append(f'<circle class="{entry.kind}" cx="{x_of[entry.lane]}" cy="{y}" r="5"/>')
        parts.append(_text(names_x, y, "muted", entry.lane))
        parts.append(_text(texts_x, y, entry.kind, _short(entry.text)))
    return "\n".join([*parts, "</svg>\n"])


def _short(text: str) -> str:
    """Return the start of a string, with only characters that XML allows."""
    line = "".join(char if char.isprintable() else " " for char in text[: _TEXT_MAX + 1])
    return line if len(line) <= _TEXT_MAX else f"{line[: _TEXT_MAX - 3]}..."


def _width(texts: Iterable[str]) -> int:
    return round(max(map(len, texts), default=0) * _CHARACTER)


def _text(x: int, y: int, kind: str, text: str) -> str:
    return f'<text class="{kind}" x="{x}" y="{y + 4}">{escape(text)}</text>'
