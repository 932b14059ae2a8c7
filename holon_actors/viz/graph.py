"""`visualize`: flows and running systems as text for other programs.

The graph of a flow is data (`Flow.graph()`), so no code of the flow runs. The same flow always
gives the same text.
"""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Iterable
from dataclasses import asdict
from typing import TYPE_CHECKING, Any, Literal, get_args

from holon_actors.errors import ConfigError
from holon_actors.flows import Flow
from holon_actors.runtime import Span
from holon_actors.viz.drawing import Box, Drawing, Item, Subgraph
from holon_actors.viz.errors import GraphvizFailed, GraphvizMissing
from holon_actors.viz.flow_drawing import draw
from holon_actors.viz.mermaid import to_mermaid
from holon_actors.viz.node_times import node_times

if TYPE_CHECKING:
    from graphviz import Digraph

    from holon_actors.actors import ActorSystem
    from holon_actors.distributed.consensus import RaftGroup
    from holon_actors.mesh import MeshNode, Router


Format = Literal["dot", "mermaid", "json", "svg", "markdown"]

DRAWING_TIMEOUT_S = 60.0


def visualize(
    flow: Flow[Any, Any] | ActorSystem | MeshNode | Router | RaftGroup,
    format: Format = "dot",  # noqa: A002 - the public name
    *,
    trace: Iterable[Span] | None = None,
) -> str:
    """Return the graph of a flow, or of a part of a running system, as text.

    Args:
        flow: Any flow. Its functions are not called. Or an `ActorSystem` for its supervision tree,
            a `MeshNode` or `Router` for the services and nodes of its mesh, or a `RaftGroup` for
            the members of the group.
        format: "dot" for Graphviz, "mermaid" for a Mermaid flowchart, "markdown" for that flowchart
            in a code block, "json" for the nodes and edges as data, or "svg" for an image, which
            needs Graphviz's `dot` on PATH.
        trace: For a flow, the trace of one of its runs: each node then shows how long it took, and
            the slowest are coloured.

    Raises `ConfigError` for an unsupported format or subject. For "svg" it raises `GraphvizMissing`
    if Graphviz is not installed, and `GraphvizFailed` if it does not produce an image.
    """
    formats = get_args(Format)
    if format not in formats:
        raise ConfigError(f"visualize(format={format!r}): expected one of {', '.join(formats)}")
    if trace is not None and not isinstance(flow, Flow):
        raise ConfigError("visualize(trace=...): only a flow can have a trace")
    if not isinstance(flow, Flow):
        from holon_actors.viz.system_views import view_of  # noqa: PLC0415  # it imports the mesh

        return render(*view_of(flow), format)
    graph = flow.graph()
    if trace is None:
        return render(draw(graph), graph.to_dict(), format)
    spans = list(trace)
    times = [asdict(time) for time in node_times(spans)]
    return render(draw(graph, spans), graph.to_dict() | {"times": times}, format)


def render(drawing: Drawing, data: Any, form: Format) -> str:
    """Return a diagram in a format. For "json" that is `data`, the facts behind the diagram."""
    match form:
        case "dot":
            return to_dot(drawing)
        case "mermaid":
            return to_mermaid(drawing)
        case "markdown":
            return f"```mermaid\n{to_mermaid(drawing)}\n```"
        case "json":
            return json.dumps(data, indent=2, ensure_ascii=False)
        case "svg":
            return to_svg(to_dot(drawing))


def to_dot(drawing: Drawing) -> str:
    """Return `drawing` as DOT."""
    from graphviz import Digraph  # noqa: PLC0415  # only for DOT and SVG

    font = {"fontname": "Helvetica"}
    graph = Digraph(
        _literal(drawing.title),
        graph_attr={"rankdir": "LR", **font},
        node_attr={"shape": "box", "style": "rounded,filled", "fillcolor": "white", **font},
        edge_attr={"fontsize": "10", **font},
    )
    _add_item(graph, drawing.item)
    for arrow in drawing.arrows:
        graph.edge(arrow.source, arrow.target, _literal(arrow.label) or None)
    return str(graph).rstrip("\n")


def _add_item(graph: Digraph, item: Item) -> None:
    match item:
        case Subgraph(id=name, title=title, items=items):
            with graph.subgraph(name=f"cluster_{name}") as cluster:
                cluster.attr(label=_literal(title), style="rounded", color="gray")
                for inner in items:
                    _add_item(cluster, inner)
        case Box(id=name, shape="point"):
            graph.node(name, "", shape="circle", width="0.12", fillcolor="black")
        case Box(id=name, lines=lines, shape=shape, fill=fill):
            form = {"shape": "diamond", "style": "filled"} if shape == "decision" else {}
            graph.node(name, _literal(*lines), fillcolor=fill or None, **form)


def _literal(*lines: str) -> str:
    """Return `lines` as one label, in which Graphviz finds no escape, entity or HTML."""
    from graphviz import escape, nohtml  # noqa: PLC0415  # only for DOT and SVG

    label: str = nohtml("\\n".join(escape(line.replace("&", "&amp;")) for line in lines))
    return label


def to_svg(dot_text: str) -> str:
    """Return the SVG that Graphviz draws. Raises `GraphvizMissing` and `GraphvizFailed`."""
    program = shutil.which("dot")
    if program is None:
        raise GraphvizMissing
    try:
        # The package's own `graphviz.pipe` has no timeout.
        svg = subprocess.run(  # noqa: S603  # the arguments are fixed
            [program, "-Tsvg"],
            input=dot_text,
            encoding="utf-8",
            capture_output=True,
            check=True,
            timeout=DRAWING_TIMEOUT_S,
        ).stdout
    except subprocess.TimeoutExpired as error:
        raise GraphvizFailed(f"timed out after {DRAWING_TIMEOUT_S:g} s") from error
    except subprocess.CalledProcessError as error:
        raise GraphvizFailed(error.stderr.strip() or f"exit status {error.returncode}") from None
    except OSError as error:
        raise GraphvizFailed(str(error)) from error
    return svg.rstrip("\n")
