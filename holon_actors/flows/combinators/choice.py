"""Combinators that choose which flow runs, and how often: `when`, `repeat` and `loop`.

A predicate sees the same input as the flow after it, and would use up an iterator or a file. So
`in_turn` gives the predicate a stand-in, and `again()` returns the input from its start.

A *stand-in* acts like the iterator or file, but has its own position (see `read_once`).

A *body* is the object that defines what a flow does, and its *parts* are the flows within it (see
`calling.body`). `Rounds` marks a `FlowInputError` of a later round, because the call may have had
an effect by then.
"""

# A coroutine function also matches the overload for plain ones; mypy takes the first that matches.
# mypy: disable-error-code="overload-overlap"

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, ClassVar, overload

from holon_actors.flows.calling.body import AsyncCall, Body, Part, SyncCall, Wiring, WrappingBody
from holon_actors.flows.combinators.basic import identity
from holon_actors.flows.combinators.streams import without_items
from holon_actors.flows.combinators.types import A, AsyncFunctionOf, B, C, F, FunctionOf
from holon_actors.flows.decorator import to_flow
from holon_actors.flows.errors import Rounds
from holon_actors.flows.flow import AsyncFlow, Flow, SyncFlow, build
from holon_actors.flows.inputs import single
from holon_actors.flows.read_once.readers import in_turn
from holon_actors.typed_values.setting_checks import check_integer


@dataclass(frozen=True, eq=False, repr=False)
class WhenBody(Body):
    """Runs one of two flows, depending on a predicate."""

    kind: ClassVar[str] = "when"
    entry: ClassVar[int | None] = 1
    predicate: Flow[Any, Any]
    then: Flow[Any, Any]
    otherwise: Flow[Any, Any]

    @property
    def parts(self) -> tuple[Part, ...]:
        """The predicate and both flows."""
        return (
            Part(".predicate", self.predicate),
            Part(".then", self.then),
            Part(".otherwise", self.otherwise),
        )

    @property
    def links(self) -> Iterable[tuple[int, int]]:
        """The edges from the predicate to both flows."""
        return ((0, 1), (0, 2))

    def sync(self, wiring: Wiring[SyncCall]) -> SyncCall:
        holds, then, otherwise = wiring.calls

        def run(value: Any) -> Any:
            value, again = in_turn(value, wiring.label, self.predicate)
            branch = then if holds(value) else otherwise
            return branch(again())

        return run

    def asynchronous(self, wiring: Wiring[AsyncCall]) -> AsyncCall:
        holds, then, otherwise = wiring.calls

        async def run(value: Any) -> Any:
            value, again = in_turn(value, wiring.label, self.predicate)
            branch = then if await holds(value) else otherwise
            return await branch(again())

        return run


@overload
def when(predicate: AsyncFunctionOf[A, object], then: Flow[A, B]) -> AsyncFlow[A, A | B]: ...
@overload
def when(
    predicate: AsyncFunctionOf[A, object], then: Flow[A, B], otherwise: Flow[A, C]
) -> AsyncFlow[A, B | C]: ...
@overload
def when(predicate: FunctionOf[A, object], then: AsyncFlow[A, B]) -> AsyncFlow[A, A | B]: ...
@overload
def when(
    predicate: FunctionOf[A, object], then: AsyncFlow[A, B], otherwise: Flow[A, C]
) -> AsyncFlow[A, B | C]: ...
@overload
def when(
    predicate: FunctionOf[A, object], then: Flow[A, B], otherwise: AsyncFlow[A, C]
) -> AsyncFlow[A, B | C]: ...
@overload
def when(predicate: FunctionOf[A, object], then: SyncFlow[A, B]) -> SyncFlow[A, A | B]: ...
@overload
def when(
    predicate: FunctionOf[A, object], then: SyncFlow[A, B], otherwise: SyncFlow[A, C]
) -> SyncFlow[A, B | C]: ...
@overload
def when(
    predicate: FunctionOf[A, object],
    then: Flow[A, B] | FunctionOf[A, B],
    otherwise: Flow[A, C] | FunctionOf[A, C] = ...,
) -> Flow[A, B | C]: ...
def when(
    predicate: Callable[..., Any],
    then: Callable[..., Any],
    otherwise: Callable[..., Any] = identity,
) -> Any:
    """Run `then` on the input if `predicate(input)` is true, else `otherwise`.

    Without `otherwise` the input is returned unchanged if the predicate is false.

    Raises:
        NotAFlow: an argument is not callable.
    """
    return build(WhenBody(without_items(predicate, "when"), to_flow(then), to_flow(otherwise)))


@dataclass(frozen=True, eq=False, repr=False)
class RepeatBody(WrappingBody):
    """Runs a flow a fixed number of times, each time on the previous result."""

    kind: ClassVar[str] = "repeat"
    entry: ClassVar[int | None] = 0
    outcome: ClassVar[int | None] = 0
    times: int

    def details(self) -> dict[str, Any]:
        return {"times": self.times}

    def sync(self, wiring: Wiring[SyncCall]) -> SyncCall:
        (call,) = wiring.calls

        def run(value: Any) -> Any:
            with Rounds() as rounds:
                for _ in range(self.times):
                    value = call(value)
                    rounds.has_run = True
            return value

        return run

    def asynchronous(self, wiring: Wiring[AsyncCall]) -> AsyncCall:
        (call,) = wiring.calls

        async def run(value: Any) -> Any:
            with Rounds() as rounds:
                for _ in range(self.times):
                    value = await call(value)
                    rounds.has_run = True
            return value

        return run


@overload
def repeat(f: F, times: int) -> F: ...
@overload
def repeat(f: AsyncFunctionOf[A, B], times: int) -> AsyncFlow[A, B]: ...
@overload
def repeat(f: FunctionOf[A, B], times: int) -> SyncFlow[A, B]: ...
def repeat(f: Callable[..., Any], times: int) -> Any:
    """Run `f` a number of times, each time on the previous result.

    Args:
        f: a flow or function whose result is a valid input for itself.
        times: the number of runs; with 0 the input is returned unchanged.

    Raises:
        ConfigError: `times` is not an integer of at least 0.
        NotAFlow: `f` is not callable.
    """
    check_integer("repeat(times)", times, 0)
    return build(RepeatBody(to_flow(f), times)) if times else identity


@dataclass(frozen=True, eq=False, repr=False)
class LoopBody(Body):
    """Runs a flow while a predicate holds, each time on the previous result."""

    kind: ClassVar[str] = "loop"
    entry: ClassVar[int | None] = 1
    outcome: ClassVar[int | None] = 1
    while_: Flow[Any, Any]
    flow: Flow[Any, Any]

    @property
    def parts(self) -> tuple[Part, ...]:
        """The predicate and the flow."""
        return (Part(".while", self.while_), Part(".body", self.flow))

    @property
    def links(self) -> Iterable[tuple[int, int]]:
        """The edges from the predicate to the flow and back."""
        return ((0, 1), (1, 0))

    def sync(self, wiring: Wiring[SyncCall]) -> SyncCall:
        holds, call = wiring.calls
        label = wiring.label

        def run(value: Any) -> Any:
            value, again = in_turn(single(value, label), label, self.while_)
            with Rounds() as rounds:
                while holds(value):
                    value, again = in_turn(call(again()), label, self.while_)
                    rounds.has_run = True
            return again()

        return run

    def asynchronous(self, wiring: Wiring[AsyncCall]) -> AsyncCall:
        holds, call = wiring.calls
        label = wiring.label

        async def run(value: Any) -> Any:
            value, again = in_turn(single(value, label), label, self.while_)
            with Rounds() as rounds:
                while await holds(value):
                    value, again = in_turn(await call(again()), label, self.while_)
                    rounds.has_run = True
            return again()

        return run


@overload
def loop(f: AsyncFlow[A, A], while_: Flow[A, Any] | FunctionOf[A, object]) -> AsyncFlow[A, A]: ...
@overload
def loop(f: Flow[A, A], while_: AsyncFunctionOf[A, object]) -> AsyncFlow[A, A]: ...
@overload
def loop(f: SyncFlow[A, A], while_: FunctionOf[A, object]) -> SyncFlow[A, A]: ...
@overload
def loop(
    f: AsyncFunctionOf[A, A], while_: Flow[A, Any] | FunctionOf[A, object]
) -> AsyncFlow[A, A]: ...
@overload
def loop(f: FunctionOf[A, A], while_: AsyncFunctionOf[A, object]) -> AsyncFlow[A, A]: ...
@overload
def loop(f: FunctionOf[A, A], while_: FunctionOf[A, object]) -> SyncFlow[A, A]: ...
def loop(f: Callable[..., Any], while_: Callable[..., Any]) -> Any:
    """Run `f` while `while_(value)` is true, each time on the previous result, and return the last
    value.

    The predicate is checked before every run. If it is false for the input, `f` does not run and
    the input is returned.

    Raises:
        NotAFlow: an argument is not callable.
    """
    return build(LoopBody(without_items(while_, "loop"), to_flow(f)))
