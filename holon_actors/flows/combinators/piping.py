"""`pipe` and `compose`: run flows one after the other, each on the result of the previous one.

Nested pipes are merged when they are built, so a call is one loop over the stages. Most of this
module is overloads, by which a type checker follows the types through up to six stages.
"""

# A coroutine function also matches the overload for plain ones; mypy takes the first that matches.
# mypy: disable-error-code="overload-overlap"

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from inspect import isasyncgen, isgenerator
from itertools import pairwise
from typing import Any, ClassVar, TypeVar, overload

from holon_actors.flows.calling.body import AsyncCall, Body, Part, SyncCall, Wiring
from holon_actors.flows.calling.function_body import inlined_pipe
from holon_actors.flows.calling.generators import close_all, close_all_async, may_hold_resources
from holon_actors.flows.calling.stopping import raise_if_stopped
from holon_actors.flows.calling.wiring import extend_path
from holon_actors.flows.combinators.basic import identity
from holon_actors.flows.decorator import to_flow
from holon_actors.flows.flow import Flow, P, SyncFlow, SyncFunction, build

A = TypeVar("A")
B = TypeVar("B")

# A stage of a pipe: a flow, or a plain function of one parameter.
Stage = Flow[A, B] | Callable[[A], B]


@dataclass(frozen=True, eq=False, repr=False)
class PipeBody(Body):
    """Runs stages in order, each on the previous result. Has at least two stages; no stage is
    itself an unnamed pipe.
    """

    kind: ClassVar[str] = "pipe"
    locates: ClassVar[bool] = True
    entry: ClassVar[int | None] = 0
    outcome: ClassVar[int | None] = -1
    stages: tuple[Flow[Any, Any], ...]

    @property
    def first(self) -> int:
        """The number of the first stage in paths."""
        return 0

    @property
    def last_selector(self) -> str:
        """The selector of the last stage."""
        return f"[{self.first + len(self.stages) - 1}]"

    def __post_init__(self) -> None:
        is_async = any(stage.is_async for stage in self.stages)
        self.__dict__["_is_async"] = is_async
        if "sleep" in (self.stages[0].body.kind, self.stages[-1].body.kind):
            # A sleep passes its input through, so the types are those of the other stages.
            typed = [index for index, stage in enumerate(self.stages) if stage.body.kind != "sleep"]
            if typed:
                self.__dict__.update(entry=typed[0], outcome=typed[-1])

    @property
    def is_async(self) -> bool:
        """True if a stage is async."""
        return bool(self.__dict__["_is_async"])

    @property
    def parts(self) -> tuple[Part, ...]:
        """The stages, selected by number."""
        return tuple(
            Part(f"[{index}]", stage) for index, stage in enumerate(self.stages, self.first)
        )

    @property
    def links(self) -> Iterable[tuple[int, int]]:
        """The edges from each stage to the next."""
        return pairwise(range(len(self.stages)))

    def _locate(self, label: str, error: Exception, index: int) -> None:
        extend_path(error, f"{label}[{self.first + index}]/", self.stages[index])

    def sync(self, wiring: Wiring[SyncCall]) -> SyncCall:
        locate = partial(self._locate, wiring.label)
        run = self.chained(wiring.calls, locate, is_async=False)
        return run if may_hold_resources(self) else inlined_pipe(run, wiring.calls, locate)

    def asynchronous(self, wiring: Wiring[AsyncCall]) -> AsyncCall:
        return self.chained(wiring.calls, partial(self._locate, wiring.label), is_async=True)

    def chained(
        self,
        calls: Sequence[SyncCall],
        on_error: Callable[[Exception, int], None] | None,
        *,
        is_async: bool,
    ) -> SyncCall:
        """Return the callable of this pipe. `on_error` gets an error and the index of its call."""
        stages = tuple(enumerate(calls))
        closes_generators = may_hold_resources(self)

        def run(value: Any) -> Any:
            index = 0
            generators: tuple[Any, ...] = ()
            try:
                for index, call in stages:  # noqa: B007  # The handler reads `index`.
                    raise_if_stopped()
                    value = call(value)
                    if closes_generators and isgenerator(value):
                        generators += (value,)
            except BaseException as error:
                if on_error is not None and isinstance(error, Exception):
                    on_error(error, index)
                close_all(generators, error)
                raise
            return value

        async def run_async(value: Any) -> Any:
            index = 0
            generators: tuple[Any, ...] = ()
            try:
                for index, call in stages:  # noqa: B007  # The handler reads `index`.
                    raise_if_stopped()
                    value = await call(value)
                    if closes_generators and (isgenerator(value) or isasyncgen(value)):
                        generators += (value,)
            except BaseException as error:
                if on_error is not None and isinstance(error, Exception):
                    on_error(error, index)
                await close_all_async(generators, error)
                raise
            return value

        return run_async if is_async else run


@dataclass(frozen=True, eq=False, repr=False)
class SegmentBody(PipeBody):
    """Adjacent stages of a pipe that an engine runs in one thread or process."""

    is_node: ClassVar[bool] = False
    # The number of stages of the whole pipe that come before these.
    offset: int

    @property
    def first(self) -> int:
        """The number of the first stage in the whole pipe."""
        return self.offset


@overload
def pipe() -> SyncFlow[Any, Any]: ...
@overload
def pipe[F: Flow[Any, Any]](a: F, /) -> F: ...
@overload
def pipe[**P, A, B, C](a: SyncFunction[P, A, B], b: SyncFlow[B, C], /) -> SyncFunction[P, A, C]: ...
@overload
def pipe[A, B, C](a: SyncFlow[A, B], b: SyncFlow[B, C], /) -> SyncFlow[A, C]: ...
@overload
def pipe[A, B, C](a: Flow[A, B], b: Flow[B, C], /) -> Flow[A, C]: ...
@overload
def pipe[A, B, C](a: Stage[A, B], b: Stage[B, C], /) -> Flow[A, C]: ...
@overload
def pipe[**P, A, B, C, D](
    a: SyncFunction[P, A, B], b: SyncFlow[B, C], c: SyncFlow[C, D], /
) -> SyncFunction[P, A, D]: ...
@overload
def pipe[A, B, C, D](
    a: SyncFlow[A, B], b: SyncFlow[B, C], c: SyncFlow[C, D], /
) -> SyncFlow[A, D]: ...
@overload
def pipe[A, B, C, D](a: Flow[A, B], b: Flow[B, C], c: Flow[C, D], /) -> Flow[A, D]: ...
@overload
def pipe[A, B, C, D](a: Stage[A, B], b: Stage[B, C], c: Stage[C, D], /) -> Flow[A, D]: ...
@overload
def pipe[**P, A, B, C, D, E](
    a: SyncFunction[P, A, B], b: SyncFlow[B, C], c: SyncFlow[C, D], d: SyncFlow[D, E], /
) -> SyncFunction[P, A, E]: ...
@overload
def pipe[A, B, C, D, E](
    a: SyncFlow[A, B], b: SyncFlow[B, C], c: SyncFlow[C, D], d: SyncFlow[D, E], /
) -> SyncFlow[A, E]: ...
@overload
def pipe[A, B, C, D, E](
    a: Flow[A, B], b: Flow[B, C], c: Flow[C, D], d: Flow[D, E], /
) -> Flow[A, E]: ...
@overload
def pipe[A, B, C, D, E](
    a: Stage[A, B], b: Stage[B, C], c: Stage[C, D], d: Stage[D, E], /
) -> Flow[A, E]: ...
@overload
def pipe[**P, A, B, C, D, E, G](
    a: SyncFunction[P, A, B],
    b: SyncFlow[B, C],
    c: SyncFlow[C, D],
    d: SyncFlow[D, E],
    e: SyncFlow[E, G],
    /,
) -> SyncFunction[P, A, G]: ...
@overload
def pipe[A, B, C, D, E, G](
    a: SyncFlow[A, B], b: SyncFlow[B, C], c: SyncFlow[C, D], d: SyncFlow[D, E], e: SyncFlow[E, G], /
) -> SyncFlow[A, G]: ...
@overload
def pipe[A, B, C, D, E, G](
    a: Flow[A, B], b: Flow[B, C], c: Flow[C, D], d: Flow[D, E], e: Flow[E, G], /
) -> Flow[A, G]: ...
@overload
def pipe[A, B, C, D, E, G](
    a: Stage[A, B], b: Stage[B, C], c: Stage[C, D], d: Stage[D, E], e: Stage[E, G], /
) -> Flow[A, G]: ...
@overload
def pipe[**P, A, B, C, D, E, G, H](
    a: SyncFunction[P, A, B],
    b: SyncFlow[B, C],
    c: SyncFlow[C, D],
    d: SyncFlow[D, E],
    e: SyncFlow[E, G],
    f: SyncFlow[G, H],
    /,
) -> SyncFunction[P, A, H]: ...
@overload
def pipe[A, B, C, D, E, G, H](
    a: SyncFlow[A, B],
    b: SyncFlow[B, C],
    c: SyncFlow[C, D],
    d: SyncFlow[D, E],
    e: SyncFlow[E, G],
    f: SyncFlow[G, H],
    /,
) -> SyncFlow[A, H]: ...
@overload
def pipe[A, B, C, D, E, G, H](
    a: Flow[A, B], b: Flow[B, C], c: Flow[C, D], d: Flow[D, E], e: Flow[E, G], f: Flow[G, H], /
) -> Flow[A, H]: ...
@overload
def pipe[A, B, C, D, E, G, H](
    a: Stage[A, B],
    b: Stage[B, C],
    c: Stage[C, D],
    d: Stage[D, E],
    e: Stage[E, G],
    f: Stage[G, H],
    /,
) -> Flow[A, H]: ...
@overload
def pipe(a: Any, b: Any, c: Any, d: Any, e: Any, f: Any, g: Any, /, *rest: Any) -> Any: ...
def pipe(*flows: Any) -> Any:
    """Run flows from left to right, each on the result of the previous one. `f | g` is the same as
    `pipe(f, g)`, and `compose` is an alias of `pipe`.

    If the next flow has several parameters, a list or tuple is passed as its positional arguments
    and a dict as its keyword arguments. A pipe within a pipe is merged into it, unless it has a
    name of its own, so `(f | g) | h` and `f | (g | h)` have the same structure. Without arguments
    the result is `identity`.

    Example:
        from holon_actors import flows

        count_words = flows.pipe(str.split, len)
        assert count_words("green tea") == 2

    Raises:
        NotAFlow: an argument is not callable.
    """
    if len(flows) == 1:
        return to_flow(flows[0])
    stages: list[Flow[Any, Any]] = []
    for stage in flows:
        stage_flow = to_flow(stage)
        if isinstance(stage_flow.body, PipeBody) and stage_flow.given_meta is None:
            stages.extend(stage_flow.body.stages)
        else:
            stages.append(stage_flow)
    return build(PipeBody(tuple(stages))) if stages else identity


compose = pipe
