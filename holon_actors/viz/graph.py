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
from holon_actors.viz.dot import to_dot
from holon_actors.viz.drawing import Drawing
from holon_actors.viz.errors import GraphvizFailed, GraphvizMissing
from holon_actors.viz.flow_drawing import draw
from holon_actors.viz.mermaid import to_mermaid
from holon_actors.viz.node_times import node_times

if TYPE_CHECKING:
    from holon_actors.actors import ActorSystem
    from holon_actors.distributed.consensus import RaftGroup
    from holon_actors.mesh import MeshNode, Router


Format = Literal["dot", "mermaid", "json", "svg"]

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
        format: "dot" for Graphviz, "mermaid" for a Mermaid flowchart, "json" for the nodes and
            edges as data, or "svg" for an image, which needs Graphviz's `dot` on PATH.
        trace: For a flow, the trace of one of its runs: each node then shows how long it took, and
            the slowest are coloured.

    Raises `ConfigError` for an unsupported format or subject. For "svg" it raises `GraphvizMissing`
    if Graphviz is not installed, and `GraphvizFailed` if it does not produce an image.
    """
    known = get_args(Format)
    if format not in known:
        raise ConfigError(f"visualize(format={format!r}): expected one of {', '.join(known)}")
    if trace is not None and not isinstance(flow, Flow):
        raise ConfigError("visualize(trace=...): only a flow can have a trace")
    if not isinstance(flow, Flow):
        from holon_actors.viz.system_views import view_of  # noqa: PLC0415  # loads the whole mesh

        return render(*view_of(flow), format)
    graph = flow.graph()
    if trace is None:
        return render(draw(graph), graph.to_dict(), format)
    spans = list(trace)
    times = [asdict(each) for each in node_times(spans)]
    return render(draw(graph, spans), graph.to_dict() | {"times": times}, format)


def render(drawing: Drawing, data: Any, form: Format) -> str:
    """Return a diagram in a format; `data` is what it shows, for "json"."""
    match form:
        case "dot":
            return to_dot(drawing)
        case "mermaid":
            return to_mermaid(drawing)
        case "json":
            return json.dumps(data, indent=2, ensure_ascii=False)
        case "svg":
            return to_svg(to_dot(drawing))


def to_svg(dot_text: str) -> str:
    """Return the SVG that Graphviz draws. Raises `GraphvizMissing` and `GraphvizFailed`."""
    program = shutil.which("dot")
    if program is None:
        raise GraphvizMissing
    try:
        ran = subprocess.run(  # noqa: S603 - the program the user's own PATH names
            [program, "-Tsvg"],
            input=dot_text,
            capture_output=True,
            encoding="utf-8",
            timeout=DRAWING_TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise GraphvizFailed(f"timed out after {DRAWING_TIMEOUT_S:g} s") from error
    except OSError as error:
        raise GraphvizFailed(str(error)) from error

    if ran.returncode != 0:
        raise GraphvizFailed(ran.stderr.strip() or f"exit status {ran.returncode}")
    return ran.stdout.rstrip("\n")
