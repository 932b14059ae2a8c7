"""The report of a run as one page of HTML: a timeline, and the distribution of each node's times.

The plots are SVG, made here: the page has no script and loads nothing.

A *node* is a function or a composition within the flow, and a *span* is one run of a node.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from html import escape
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from holon_actors.runtime import Span
    from holon_actors.viz.metrics.run_report import NodeReport, RunReport


ROW = 22  # The height of a plot, in pixels.
PLOT = 600  # Its width.
BARS_MAX = 400  # The runs that are drawn for one node. A timeline shows the longest of them.

_STYLE = """
:root { color-scheme: light dark; --bar: #3b78c4; --bad: #c4453b; --line: #8884; }
body { font: 14px/1.5 system-ui, sans-serif; margin: 2em auto; max-width: 70em; padding: 0 1em; }
table { border-collapse: collapse; }
th, td { padding: 0 .8em 0 0; text-align: right; height: 22px; white-space: nowrap; }
th:first-child, td:first-child { text-align: left; }
tr { border-bottom: 1px solid var(--line); }
svg { display: block; width: 600px; height: 22px; }
rect { fill: var(--bar); } .failed { fill: var(--bad); }
.error { color: var(--bad); }
"""


def page(report: RunReport) -> str:
    """Return the page."""
    runs: defaultdict[str, list[Span]] = defaultdict(list)
    for span in report.spans:
        runs[span.path].append(span)
    nodes = report.nodes
    slowest = max((span.duration for span in report.spans), default=0.0)
    timeline = (_timeline_row(runs[node.path], node, report.duration) for node in nodes)
    durations = (_durations_row(runs[node.path], node, slowest) for node in nodes)
    error = f'<p class="error">{escape(report.error)}</p>' if report.error else ""
    name = escape(report.flow)
    return f"""<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>{name}</title>
<style>{_STYLE}</style>
</head>
<body>
<h1>{name}</h1>
<p>{escape(report.summary())}</p>
{error}
<h2>When each node ran</h2>
<p>From the start to {_ms(report.duration)}.</p>
<table>
<tr><th>node</th><th>runs</th><th>failed</th><th>total time</th><th>self time</th><th></th></tr>
{"".join(timeline)}
</table>
<h2>Duration of individual runs</h2>
<p>From 0 to {_ms(slowest)}. The marks are the 50th, 90th and 99th percentiles.</p>
<table>
<tr><th>node</th><th>p50</th><th>p90</th><th>p99</th><th></th></tr>
{"".join(durations)}
</table>
{"".join(_errors(nodes))}
</body>
</html>
"""


def _row(node: NodeReport, cells: list[str], svg: str) -> str:
    label = f'<td style="padding-left:{node.depth * 1.2:g}em">{escape(node.label)}</td>'
    return f"<tr>{label}{''.join(f'<td>{cell}</td>' for cell in cells)}<td>{svg}</td></tr>\n"


def _timeline_row(spans: list[Span], node: NodeReport, duration_s: float) -> str:
    """Return the row that shows when a node ran, within the `duration_s` of the whole run."""
    scale = PLOT / duration_s if duration_s else 0.0
    drawn = sorted(spans, key=lambda span: span.duration, reverse=True)[:BARS_MAX]
    opacity = 1.0 if len(drawn) == 1 else 0.5  # Runs that overlap then look darker.
    bars = "".join(_bar(span.start * scale, span.duration * scale, span, opacity) for span in drawn)
    cells = [str(node.calls), str(node.failed or ""), _ms(node.total_s), _ms(node.own_s)]
    return _row(node, cells, _svg(bars, "when it ran"))


def _durations_row(spans: list[Span], node: NodeReport, slowest_s: float) -> str:
    """Return the row that shows how long the runs of a node took, with marks for percentiles."""
    scale = (PLOT - 2) / slowest_s if slowest_s else 0.0
    marks = (node.p50_s, node.p90_s, node.p99_s)
    bars = "".join(_bar(span.duration * scale, 2, span, 0.3) for span in spans[:BARS_MAX])
    for mark_s in marks:
        bars += f'<rect x="{mark_s * scale:.1f}" y="3" width="2" height="{ROW - 6}"/>'
    cells = [_ms(mark_s) for mark_s in marks]
    return _row(node, cells, _svg(bars, "how long its runs took"))


def _bar(x: float, width: float, span: Span, opacity: float = 1.0) -> str:
    kind = ' class="failed"' if span.status == "failed" else ""
    tooltip = _ms(span.duration)
    if span.error:
        tooltip += f" {escape(span.error)}"
    size = f'x="{x:.1f}" y="6" width="{max(width, 1):.1f}" height="{ROW - 12}"'
    return f'<rect{kind} {size} opacity="{opacity:g}"><title>{tooltip}</title></rect>'


def _svg(content: str, label: str) -> str:
    return f'<svg viewBox="0 0 {PLOT} {ROW}" role="img" aria-label="{label}">{content}</svg>'


def _errors(nodes: list[NodeReport]) -> Iterator[str]:
    if any(node.errors for node in nodes):
        yield "<h2>Errors</h2>\n"
    for node in nodes:
        for error in node.errors:
            yield f'<p class="error">{escape(node.label)}: {escape(error)}</p>\n'


def _ms(seconds: float) -> str:
    return f"{seconds * 1000:.2f} ms" if seconds < 1 else f"{seconds:.2f} s"
