"""The errors of the testing package, each named for what the author of the test does next.

An error of the program under test is never wrapped: it is raised as it is, and further errors of
the same run are added to it as notes.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.testing.errors.InvalidHistory")
class InvalidHistory(HolonError, ValueError):
    """An impossible history of calls: correct the way in which it is recorded.

    Attributes: `operation`, the impossible operation, and `reason`.
    """

    def __init__(self, operation: object, reason: str) -> None:
        self.operation = operation
        self.reason = reason
        super().__init__(f"{operation}: {reason}")


@wire_named("holon_actors.testing.errors.UnknownCall")
class UnknownCall(HolonError, ValueError):
    """A call that the model does not support: correct the call, or use another model.

    Attributes: `model` (its name), `call`, and `known`, the calls of the model.
    """

    def __init__(self, model: str, call: object, known: str) -> None:
        self.model = model
        self.call = call
        self.known = known
        super().__init__(f"{model} does not support the call {call!r}; it supports {known}")


@wire_named("holon_actors.testing.errors.TapeMismatch")
class TapeMismatch(HolonError, RuntimeError):
    """The program no longer makes the choices of the tape: run it from the seed again.

    Attributes: `stream` and `position` (from 0) of the choice, and `expected` and `found`, the
    labels and bounds of the choice on the tape and in the run. `expected` is None at the end of the
    tape, `found` at the end of the run.
    """

    def __init__(self, stream: str, position: int, expected: str | None, found: str | None) -> None:
        self.stream = stream
        self.position = position
        self.expected = expected
        self.found = found
        super().__init__(
            f"draw {position} of stream {stream!r}: the tape holds {expected or 'nothing more'}, "
            f"the run asked for {found or 'nothing more'}"
        )


@wire_named("holon_actors.testing.errors.TapeMalformed")
class TapeMalformed(HolonError, ValueError):
    """A string that is not a valid tape: correct or discard it. Attribute: `reason`."""

    def __init__(self, reason: str) -> None:
        self.reason = reason
        super().__init__(f"not a tape: {reason}")


@wire_named("holon_actors.testing.errors.SimulationDeadlock")
class SimulationDeadlock(HolonError, RuntimeError):
    """The run cannot continue, as no callback is ready and no timer is set: look at what each task
    waits for.

    Attributes: `time_s`, virtual seconds, and `waiting`, a line for each unfinished task.
    """

    def __init__(self, time_s: float, waiting: Sequence[str]) -> None:
        self.time_s = time_s
        self.waiting = tuple(waiting)
        lines = "".join(f"\n  {line}" for line in self.waiting) or "\n  no task at all"
        super().__init__(f"at {time_s:g} s nothing is ready and no timer is set; waiting:{lines}")


@wire_named("holon_actors.testing.errors.StepLimitReached")
class StepLimitReached(HolonError, RuntimeError):
    """The run did not finish within the limit of steps: look for an endless loop, or raise
    `steps_max`.

    Attributes: `steps`, the limit; `time_s`, virtual seconds; `standing_steps`, the number of steps
    since virtual time last advanced; and `ready`, the labels of some of the next callbacks.
    """

    def __init__(
        self, steps: int, time_s: float, standing_steps: int, ready: Sequence[str]
    ) -> None:
        self.steps = steps
        self.time_s = time_s
        self.standing_steps = standing_steps
        self.ready = tuple(ready)
        super().__init__(
            f"not done after {steps} steps, at {time_s:g} s of virtual time, which has not "
            f"advanced for {standing_steps} steps; next: {', '.join(self.ready) or 'a timer'}"
        )


@wire_named("holon_actors.testing.errors.TimeLimitReached")
class TimeLimitReached(HolonError, RuntimeError):
    """The run did not finish in time: look at what each task waits for, or raise `time_max`.

    Attributes: `limit_s`, virtual seconds, and `waiting`, a line for each unfinished task.
    """

    def __init__(self, limit_s: float, waiting: Sequence[str]) -> None:
        self.limit_s = limit_s
        self.waiting = tuple(waiting)
        lines = "".join(f"\n  {line}" for line in self.waiting) or "\n  no task at all"
        super().__init__(f"not done after {limit_s:g} s of virtual time; waiting:{lines}")


@wire_named("holon_actors.testing.errors.SimulationNotRunning")
class SimulationNotRunning(HolonError, RuntimeError):
    """An operation that needs a running simulation: use it in the scenario."""

    def __init__(self) -> None:
        super().__init__("the simulation is not running: do this in the scenario passed to run()")


@wire_named("holon_actors.testing.errors.ExpectationFailed")
class ExpectationFailed(HolonError, AssertionError):
    """A probe received a different message than expected, or none.

    Attributes: `wanted` (None if no message was expected), `found` (None if no message arrived) and
    `within`, seconds.
    """

    def __init__(self, wanted: str | None, found: str | None, within: float) -> None:
        self.wanted = wanted
        self.found = found
        self.within = within
        came = f"{found} came" if found else f"nothing arrived within {within:g} s"
        super().__init__(f"expected {wanted or f'nothing for {within:g} s'}, but {came}")


@wire_named("holon_actors.testing.errors.NotInTime")
class NotInTime(HolonError, AssertionError):
    """A condition of `eventually` did not become true. Attributes: `text`, and `within`,
    seconds.
    """

    def __init__(self, text: str, within: float) -> None:
        self.text = text
        self.within = within
        super().__init__(f"not true within {within:g} s: {text}")


@wire_named("holon_actors.testing.errors.NotDeterministic")
class NotDeterministic(HolonError, RuntimeError):
    """Two runs of one seed differ: look for a clock, a random source or a set's iteration order
    that the simulation does not control.

    Attributes: `seed`, and `difference`, the first difference between the runs.
    """

    def __init__(self, seed: int, difference: str) -> None:
        self.seed = seed
        self.difference = difference
        super().__init__(f"two runs of seed {seed} differ: {difference}")


@wire_named("holon_actors.testing.errors.LivenessFailed")
class LivenessFailed(HolonError, AssertionError):
    """The liveness check did not succeed in time after all faults were healed. Attribute: `within`,
    virtual seconds.
    """

    def __init__(self, within: float) -> None:
        self.within = within
        super().__init__(f"no progress within {within:g} s after all faults were healed")


@wire_named("holon_actors.testing.errors.AskCycle")
class AskCycle(HolonError, RuntimeError):
    """Actors are waiting for each other in a cycle, each in its handler: let one of the actors use
    `tell`, or receive the reply as a message.

    Attribute: `steps`, for each of the actors a triple of asking actor, asked actor and type of the
    message.
    """

    def __init__(self, steps: Sequence[tuple[str, str, str]]) -> None:
        self.steps = tuple(steps)
        lines = "".join(f"\n  {asker} asks {asked} {kind}" for asker, asked, kind in self.steps)
        super().__init__(f"actors are waiting for each other in a cycle:{lines}")


@wire_named("holon_actors.testing.errors.UnknownNode")
class UnknownNode(HolonError, LookupError):
    """The simulation has no node with this name: create it with `sim.node(name)` first.

    Attributes: `name`, and `known`, the names of all nodes.
    """

    def __init__(self, name: str, known: Sequence[str]) -> None:
        self.name = name
        self.known = tuple(known)
        super().__init__(f"no node {name!r}; known nodes: {', '.join(self.known) or 'none'}")


@wire_named("holon_actors.testing.errors.InvariantBroken")
class InvariantBroken(HolonError, AssertionError):
    """A condition of `always` became false. Attributes: `text` and `time_s`, virtual seconds."""

    def __init__(self, text: str, time_s: float) -> None:
        self.text = text
        self.time_s = time_s
        super().__init__(f"invariant violated at {time_s:g} s: {text}")


@wire_named("holon_actors.testing.errors.RealWorldRefused")
class RealWorldRefused(HolonError, RuntimeError):
    """The program used something outside of the simulation, such as a socket or a thread: use the
    replacement that the message names.

    Attributes: `operation`, the rejected call, and `instead`, its replacement.

    This error ends the run even if a function catches it, and so do `pytest.fail` and
    `pytest.skip`. To expect the error, name its class in that function, as in
    `pytest.raises(RealWorldRefused)`. Code that runs during an import may catch it too.
    """

    def __init__(self, operation: str, instead: str) -> None:
        self.operation = operation
        self.instead = instead
        super().__init__(f"{operation} is not available in a simulation: {instead}")


@wire_named("holon_actors.testing.errors.UnhandledErrors")
class UnhandledErrors(HolonError, RuntimeError):
    """Callbacks or tasks failed, and nothing handled the errors: handle them where they arise.

    Attribute: `contexts`, the dictionaries passed to the event loop's exception handler, with
    `message` and `exception`. The first exception is also the cause of this error.
    """

    def __init__(self, contexts: Sequence[dict[str, Any]]) -> None:
        self.contexts = tuple(contexts)
        super().__init__("; ".join(describe_context(context) for context in self.contexts))
        errors = (context.get("exception") for context in contexts)
        self.__cause__ = next(filter(None, errors), None)


def describe_context(context: dict[str, Any]) -> str:
    """Return a line about an error, from the context that an event loop's exception handler was
    given.
    """
    error = context.get("exception")
    message = str(context.get("message") or "unhandled error")
    return message if error is None else f"{message}: {type(error).__name__}: {error}"


@wire_named("holon.CrashTestFailed")
class CrashTestFailed(HolonError, AssertionError):
    """A run of `crash_test` has failed. `point` names its fault, `picture` is a temporary SVG file
    with its timeline, and `__cause__` is its error.
    """

    def __init__(self, point: str, picture: Path, cause: str, timeline: str) -> None:
        super().__init__(
            f"the scenario fails with {point!r}: {cause}\n"
            f"Repeat this run with only={point!r}. Its picture is {picture}\n{timeline}"
        )
        self.point = point
        self.picture = picture
