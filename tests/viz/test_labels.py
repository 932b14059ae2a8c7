"""Labels that Mermaid would show wrongly, and diagrams that it would not draw."""

from types import SimpleNamespace

import pytest

from holon_actors import flow, flows
from holon_actors.runtime import Span
from holon_actors.viz import visualize
from holon_actors.viz.mermaid import quote
from holon_actors.viz.system_drawing import draw_actors


@pytest.mark.parametrize(
    ("seconds", "text"), [(0.0123, "12.3 ms"), (0.999, "999 ms"), (0.9996, "1.0 s"), (1.3, "1.3 s")]
)
def test_a_time_has_no_exponent(seconds, text):
    stage = flow(abs)
    span = Span(0, None, stage.graph().root.id, "abs", 0.0, seconds, "succeeded")
    assert text in visualize(stage, "dot", trace=[span])


@pytest.mark.parametrize("name", ["[x]", "x.", ".x"])
def test_a_branch_has_its_whole_name(name):
    diagram = visualize(flows.parallel(**{name: flow(abs), "other": flow(str)}), "mermaid")
    assert f"|{quote(name)}|" in diagram


def test_a_colon_is_masked_only_where_mermaid_would_see_a_style():
    assert quote("style guide:v_2") == '"style guide#58;v#95;2"'
    assert quote("guide:v_2") == '"guide:v#95;2"'


def test_a_large_tree_of_actors_has_no_more_arrows_than_mermaid_draws():
    paths = ["/system/admin", *(f"/user/a{number}" for number in range(600))]
    actors = [
        SimpleNamespace(path=path, state="running", mailbox_depth=0, restarts=0) for path in paths
    ]
    assert len(draw_actors("shop", actors, {}).arrows) == 500
