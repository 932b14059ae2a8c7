"""Where a flow stops: the decisions, without a flow."""

from __future__ import annotations

from holon_actors import flows
from holon_actors.viz.debugger.control import Control, Pause
from holon_actors.viz.debugger.node_run import NodeRun

BOTH = flows.identity | flows.identity


def entered(control: Control[None], name: str, parent: NodeRun | None = None) -> NodeRun:
    return control.begin(name, name, None, parent, BOTH)


def stops(control: Control[None], name: str, parent: NodeRun | None) -> Pause[None] | None:
    return control.enter(entered(control, name, parent), "", None)


def paused() -> tuple[Control[None], NodeRun, NodeRun]:
    """Return a control that is paused at `a`, the first part of `root`."""
    control: Control[None] = Control(10, stop_first=False)
    root = entered(control, "root")
    assert control.enter(root, "", None) is None
    pause = control.enter(entered(control, "a", root), "breakpoint a", None)
    assert pause is not None
    return control, root, pause.run


def test_a_step_at_the_outermost_node_goes_into_it() -> None:
    control: Control[None] = Control(10, stop_first=True)
    root = entered(control, "root")
    assert control.enter(root, "", None) is not None
    control.go_on(step=True)
    assert stops(control, "a", root) is not None
    assert stops(control, "b", root) is not None
    assert [pause.run.node for pause in control.go_on()] == ["a", "b"]


def test_a_step_does_not_end_in_the_node_or_in_a_branch_beside_it() -> None:
    control, root, a = paused()
    control.go_on(step=True)
    assert stops(control, "within a", a) is None
    beside = entered(control, "b", root)
    assert control.enter(beside, "", None) is None
    assert stops(control, "within b", beside) is None
    a._succeed(1)
    assert stops(control, "still within b", beside) is None
    assert stops(control, "c", root) is not None


def test_a_step_into_ends_at_each_part() -> None:
    control, _root, a = paused()
    control.go_on(step=True, into=True)
    assert stops(control, "one", a) is not None
    assert stops(control, "two", a) is not None
    assert [pause.run.node for pause in control.pauses] == ["one", "two"]


def test_resume_forgets_the_steps() -> None:
    control, root, a = paused()
    control.go_on(step=True, into=True)
    assert stops(control, "one", a) is not None
    control.go_on()
    a._succeed(1)
    assert stops(control, "b", root) is None


def test_an_error_that_a_part_has_raised_is_not_new_to_the_node_around_it() -> None:
    control, root, a = paused()
    error, other = ValueError("a"), ValueError("b")
    assert control.fail(a, error, "", None) is None
    assert a.status == "failed"
    assert root._passes_on(error)
    assert not root._passes_on(other)
