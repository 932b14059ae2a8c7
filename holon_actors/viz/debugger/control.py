"""Decides where a debugged flow stops, and what a step means.

A *node* is one part of a flow: a function, or a *composition* of other nodes, such as a pipe. A
`NodeRun` is one run of a node.

Nodes report that they are entered or have failed, and `Control` replies whether they pause. It does
no I/O and no waiting. The rules:

- Only the branch that has met a breakpoint or the end of a step pauses. Other branches run on, and
  may pause as well. Pauses queue up, and commands are for the first.
- A *step* runs the node that the flow stands at. It ends at the next node that is entered at the
  same level or further out. So it ends before the next stage of a pipe, the next run of a retry, or
  what comes after the branches, but not at a node of a branch beside it.
- A step *into* a composition also ends at each of its parts: of branches that run at the same time,
  every one pauses. A step at the outermost node goes into it, as nothing comes after it.
"""

from collections import deque
from dataclasses import dataclass
from typing import Any

from holon_actors.flows import Flow
from holon_actors.viz.debugger.node_run import NodeRun, as_one_input


@dataclass(eq=False, slots=True)
class Pause[W]:
    """A node that waits for a command. `error` is set if the node has failed."""

    run: NodeRun
    reason: str
    waits_for: W
    error: Exception | None = None
    by_step: bool = False  # A step has caused the pause, and not a breakpoint.
    again: bool = False  # The failed node is to run again, on an edited value.
    since_s: float = 0.0  # When the pause started, on the flow's clock.


@dataclass(frozen=True, eq=False, slots=True)
class _Step:
    """A step that started at `run`. It ends at the next node after it, or `into` it."""

    run: NodeRun
    into: bool

    def is_over_at(self, entered: NodeRun) -> bool:
        """Return whether a node comes after `run`, at the same level or further out."""
        if not self.run.has_ended or entered.parent is None:
            return False
        # `line()` yields a run and the runs that enclose it.
        return any(entered.parent is around for around in self.run.line() if around is not self.run)

    def ends_at(self, entered: NodeRun) -> bool:
        if self.into and entered.parent is self.run:
            return True
        return self.is_over_at(entered)


class Control[W]:
    """The pauses, steps and history of one run. Invariant: a paused run has not ended."""

    def __init__(self, history_max: int, *, stop_first: bool) -> None:
        self.history: deque[NodeRun] = deque(maxlen=history_max)
        self.pauses: deque[Pause[W]] = deque()
        # Why the next node that is entered pauses, whichever it is, or "".
        self._next_reason = "start" if stop_first else ""
        self._steps: list[_Step] = []  # the steps that have not ended yet
        self._entered = 0  # the number of nodes that were entered so far

    # --- what nodes report ---

    def begin(
        self,
        node: str,
        path: str,
        value: Any,
        parent: NodeRun | None,
        flow: Flow[Any, Any] | None = None,
    ) -> NodeRun:
        """Add a node that is about to enter to the history."""
        self._entered += 1
        run = NodeRun(
            number=self._entered,
            node=node,
            path=path,
            value=as_one_input(value),
            _given=value,
            parent=parent,
            tags=() if flow is None else flow.meta.tags,
            flow=flow,
        )
        self.history.append(run)
        return run

    def enter(self, run: NodeRun, hit: str, waits_for: W) -> Pause[W] | None:
        """Return the pause before a node, or None if it runs on. `hit` is the reason that a
        breakpoint gives, or "".
        """
        reason = hit or self._next_reason
        self._next_reason = ""
        if not reason and any(step.ends_at(run) for step in self._steps):
            reason = "step"
        if not reason:
            run.status = "running"
            return None
        self._steps = [step for step in self._steps if not step.is_over_at(run)]
        return self._pause(Pause(run, reason, waits_for, by_step=not hit))

    def pause_next(self) -> None:
        """Stop at the next node that is entered, whichever it is."""
        self._next_reason = "pause"

    def fail(self, run: NodeRun, error: BaseException, hit: str, waits_for: W) -> Pause[W] | None:
        """Return the pause after an error of a node, or None if the error is raised."""
        if hit and isinstance(error, Exception):
            return self._pause(Pause(run, hit, waits_for, error))
        run._fail(error)
        return None

    def _pause(self, pause: Pause[W]) -> Pause[W]:
        pause.run.status = "waiting"
        self.pauses.append(pause)
        return pause

    def withdraw(self, pause: Pause[W]) -> None:
        """Forget a pause whose branch was cancelled."""
        if pause in self.pauses:
            self.pauses.remove(pause)

    # --- commands ---

    def go_on(self, *, step: bool = False, into: bool = False, out: bool = False) -> list[Pause[W]]:
        """End the first pause. Without `step`, nothing but breakpoints stops the flow.

        Returns the pauses that have ended. Without `step`, and with `out`, pauses that earlier
        steps have caused in other branches end, too.
        """
        first = self.pauses.popleft()
        ended = [first]
        if out or not step:
            self._steps.clear()
            ended += [pause for pause in self.pauses if pause.by_step]
            self.pauses = deque(pause for pause in self.pauses if not pause.by_step)
        if out and first.run.parent is not None:
            self._steps.append(_Step(first.run.parent, into=False))
        elif step and not out:
            self._steps.append(_Step(first.run, into or first.run.parent is None))
        for pause in ended:
            pause.run.status = "running"
        return ended
