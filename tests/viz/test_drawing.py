"""The diagram of a flow, before it is written in a format."""

import pytest

from holon_actors import flows
from holon_actors.flows import flow
from holon_actors.runtime import Span
from holon_actors.viz.drawing import Arrow, Box, Drawing, Subgraph
from holon_actors.viz.flow_drawing import draw


@flow
def one(x: int) -> int:
    raise AssertionError("a picture runs nothing")


@flow
async def two(x: int) -> int:
    raise AssertionError("a picture runs nothing")


def test_a_single_flow_is_one_box():
    assert draw(one.graph()) == Drawing("one", Box("n0", ("one", "(x: int) -> int")), ())


def test_an_async_flow_says_so():
    assert draw(two.graph()).item == Box("n0", ("two", "async (x: int) -> int"))


def test_a_pipe_is_a_chain_within_a_frame():
    drawing = draw((one | one | two).graph())
    assert isinstance(drawing.item, Subgraph)
    assert [item.id for item in drawing.item.items] == ["n1", "n2", "n3"]
    assert drawing.arrows == (Arrow("n1", "n2"), Arrow("n2", "n3"))


def test_branches_start_at_a_fork_and_end_at_a_join():
    drawing = draw(flows.parallel(a=one, b=two).graph())
    assert [item.id for item in drawing.item.items] == ["n0in", "n1", "n2", "n0out"]
    assert drawing.arrows == (
        Arrow("n0in", "n1", "a"),
        Arrow("n1", "n0out"),
        Arrow("n0in", "n2", "b"),
        Arrow("n2", "n0out"),
    )


def test_arrows_lead_into_and_out_of_nested_frames():
    drawing = draw((one | flows.parallel([one | one, two]) | one.retry(3)).graph())
    reached = {arrow.target for arrow in drawing.arrows} | {
        arrow.source for arrow in drawing.arrows
    }
    assert reached == set(_boxes(drawing.item))


def test_arrows_grow_with_the_parts_not_with_their_product():
    wide = flows.parallel([one] * 20)
    assert len(draw((wide | wide | wide).graph()).arrows) == 3 * 40 + 2


def test_a_title_shows_the_settings_of_a_combinator():
    assert draw(one.retry(5).graph()).item.title.startswith("retry max_retries=5")
    named = flow(one.retry(5), name="stubborn")
    assert draw(named.graph()).item.title.startswith("stubborn: retry max_retries=5")


@pytest.mark.parametrize("text", ["x" * 500, "a\nb\x1b[31m\x00c"])
def test_a_name_is_one_short_printable_line(text):
    (name, _signature) = draw(flow(one, name=text).graph()).item.lines
    assert name.isprintable()
    assert len(name) <= 60


def test_a_when_is_a_decision_between_its_branches():
    drawing = draw(flows.when(one, one, two).graph())
    assert [(box.id, box.shape) for box in drawing.item.items] == [
        ("n1", "decision"),
        ("n2", "leaf"),
        ("n3", "leaf"),
        ("n0out", "point"),
    ]
    assert drawing.arrows == (
        Arrow("n1", "n2", "yes"),
        Arrow("n2", "n0out"),
        Arrow("n1", "n3", "no"),
        Arrow("n3", "n0out"),
    )


def test_a_predicate_of_several_parts_leads_to_the_decision():
    drawing = draw((one | flows.when(one | one, two)).graph())
    assert {Arrow("n5", "n2if"), Arrow("n2if", "n6", "yes")} <= set(drawing.arrows)
    assert Arrow("n1", "n4") in drawing.arrows


def test_a_loop_leads_back_to_its_decision():
    drawing = draw(flows.loop(two, while_=one).graph())
    assert drawing.arrows == (
        Arrow("n1", "n2", "yes"),
        Arrow("n2", "n1"),
        Arrow("n1", "n0out", "no"),
    )


def test_a_trace_shows_where_the_time_went():
    def span(number, parent, path, start, seconds, status="succeeded"):
        return Span(number, parent, path, path, start, seconds, status)

    graph = (one | flows.retry(two) | one).graph()
    spans = [
        span(0, None, "pipe", 0.0, 0.1),
        span(1, 0, "pipe[0]/one", 0.0, 0.03),
        span(2, 0, "pipe[1]/retry", 0.03, 0.07),
        span(3, 2, "pipe[1]/retry/two", 0.03, 0.04, "failed"),
        span(4, 2, "pipe[1]/retry/two", 0.07, 0.03),
    ]
    drawing = draw(graph, spans)
    assert drawing.item.title == "pipe: 100 ms"
    first, retried, last = drawing.item.items
    assert (first.lines[-1], first.fill) == ("30 ms, 30%", "#ffcc99")
    assert retried.items[0].lines[-1] == "70 ms in 2 runs, 1 failed, 70%"
    assert retried.items[0].fill == "#ff9966"
    assert (last.lines[-1], last.fill) == ("not run", "#e6e6e6")


def _boxes(item):
    if isinstance(item, Box):
        yield item.id
    else:
        for inner in item.items:
            yield from _boxes(inner)
