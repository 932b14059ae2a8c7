"""Every diagram is read by the real Graphviz and the real Mermaid, whatever the names in it."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from holon_actors import ActorSnapshot
from holon_actors.runtime import Span
from holon_actors.viz.drawing import Box, Drawing, Item, Subgraph
from holon_actors.viz.flow_drawing import draw
from holon_actors.viz.graph import to_dot
from holon_actors.viz.mermaid import to_mermaid
from holon_actors.viz.system_drawing import draw_actors, draw_mesh, draw_raft
from tests.viz.made_flows import NAMES, Made, made_flows
from tests.viz.mermaid import MermaidParser, needs_mermaid

pytestmark = pytest.mark.services("diagrams")

needs_dot = pytest.mark.skipif(
    shutil.which("dot") is None and not os.environ.get("HOLON_REQUIRE_SERVICES"),
    reason="Graphviz is not installed",
)
many = settings(
    max_examples=40, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture]
)


@pytest.fixture(scope="module")
def mermaid() -> Iterator[MermaidParser]:
    parser = MermaidParser()
    yield parser
    parser.close()


def frames(item: Item) -> Iterator[Subgraph]:
    if isinstance(item, Subgraph):
        yield item
        for inner in item.items:
            yield from frames(inner)


def boxes(item: Item) -> Iterator[Box]:
    if isinstance(item, Box):
        yield item
    else:
        for inner in item.items:
            yield from boxes(inner)


def check_mermaid(parser: MermaidParser, drawing: Drawing) -> None:
    """Check that Mermaid finds the boxes, texts and arrows of the drawing, and nothing else."""
    found = parser.parse(to_mermaid(drawing))
    drawn = {box.id: box for box in boxes(drawing.item)}
    assert found["labels"].keys() == drawn.keys()
    assert found["markdown"] == []  # some versions read it in labels
    for name, box in drawn.items():
        if box.shape != "point":
            assert found["labels"][name] == "<br/>".join(box.lines).strip()
        assert (found["shapes"][name] == "diamond") == (box.shape == "decision")
    titles = {frame.id: frame.title.strip() for frame in frames(drawing.item)}
    assert found["frames"] == titles
    arrows = [[arrow.source, arrow.target, arrow.label.strip()] for arrow in drawing.arrows]
    assert found["arrows"] == arrows


def check_dot(drawing: Drawing) -> None:
    """Check that Graphviz reads the text without a warning, and finds all boxes and arrows."""
    ran = subprocess.run(
        ["dot", "-Tplain"],
        input=to_dot(drawing),
        capture_output=True,
        encoding="utf-8",
        check=False,
    )
    assert (ran.returncode, ran.stderr) == (0, "")
    kinds = [line.split(" ", 1)[0] for line in ran.stdout.splitlines()]
    assert kinds.count("node") == len(list(boxes(drawing.item)))
    assert kinds.count("edge") == len(drawing.arrows)


@needs_mermaid
@many
@given(made_flows())
def test_mermaid_reads_any_flow(mermaid: MermaidParser, made: Made) -> None:
    check_mermaid(mermaid, draw(made.graph()))


@needs_dot
@many
@given(made_flows())
def test_graphviz_reads_any_flow(made: Made) -> None:
    check_dot(draw(made.graph()))


def actor(path: str) -> ActorSnapshot:
    return ActorSnapshot(path, "failed", 3, 9, 2, None, None, 1.5)


@st.composite
def drawn_systems(draw_value: Any) -> Drawing:
    """Return a supervision tree, a mesh or a Raft group with any names."""
    names = st.lists(NAMES, min_size=1, max_size=4, unique=True)
    words = draw_value(names)
    facts = {"health": draw_value(NAMES), "node": words[0], "address": words[-1]}
    endpoints = [facts | {"instance": word} for word in words]
    services = [{"name": word, "calls": 3, "endpoints": endpoints} for word in words]
    members = [
        {"name": word, "address": words[0], "voter": True, "state": words[-1], "match": 7}
        for word in words
    ]
    group = {"group": words[0], "term": 1, "commit_index": 5, "members": members}
    spans = [Span(0, None, words[0], words[0], 0.0, 0.1, "failed", words[-1])]
    drawing: Drawing = draw_value(
        st.sampled_from(
            [
                draw_mesh(words[0], services),
                draw_mesh(words[0], []),
                draw_raft(group | {"leader": words[0]}),
                draw_raft(group | {"leader": ""}),
                draw_actors(words[0], [actor(f"/user/{word}") for word in words], {}),
                draw(draw_value(made_flows()).graph(), spans),
            ]
        )
    )
    return drawing


@pytest.mark.full
@needs_mermaid
@many
@given(drawn_systems())
def test_mermaid_reads_any_system(mermaid: MermaidParser, drawing: Drawing) -> None:
    check_mermaid(mermaid, drawing)


@pytest.mark.full
@needs_dot
@many
@given(drawn_systems())
def test_graphviz_reads_any_system(drawing: Drawing) -> None:
    check_dot(drawing)
