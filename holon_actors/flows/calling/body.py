"""The interface between `Flow` and the combinators: a body defines what a flow does.

A body is an immutable description with parts, its child flows. The methods `sync` and
`asynchronous` take the callables of the parts and return the callable of the whole. They run once
per flow, not once per call. A body is async if one of its parts is, so a caller can tell from the
structure, without running anything, if a call returns an awaitable. All parts of an async body are
awaitable.

For example, the body of `f | g` is a `PipeBody` with the parts `f` and `g`. A *path*, such as
`pipe[1]/g`, names a part in errors and graphs. A *slot* is one of the places by which an engine
limits how many calls run at once. A *probe* is an observer that is told when each node starts and
ends (see `flows.probe`).
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass, fields
from typing import TYPE_CHECKING, Any, ClassVar, Generic, NamedTuple, TypeVar

if TYPE_CHECKING:
    from concurrent.futures import Future

    from holon_actors.flows.flow import Flow
    from holon_actors.flows.meta import FlowMeta
    from holon_actors.flows.resources import Resource

SyncCall = Callable[[Any], Any]
AsyncCall = Callable[[Any], Coroutine[Any, Any, Any]]


class Part(NamedTuple):
    """A child flow and its selector in paths: `[1]`, `.a`, or an empty string for an only child."""

    selector: str
    flow: Flow[Any, Any]


C_co = TypeVar("C_co", covariant=True)


@dataclass(frozen=True, slots=True)
class Wiring(Generic[C_co]):
    """The arguments from which a body builds its callable."""

    label: str  # the flow's name in errors and paths
    calls: Sequence[C_co]  # the callables of the parts, in order
    # Set by an engine that runs the parts of a sync body concurrently. It takes pairs of a part's
    # index and a function that calls the part. It returns the results, or raises the error, that
    # calling these functions in order would.
    together: Callable[[Iterable[tuple[int, Callable[[], Any]]]], list[Any]] | None = None
    # Set by an engine if a sync body has parts that wait for that engine. It blocks until a future
    # is done, and the waiting call holds no slot meanwhile.
    wait: Callable[[Future[None]], None] | None = None
    # Set by an engine for an async body: the indices of the parts that have a stage in a thread or
    # a process.
    blocking: frozenset[int] = frozenset()
    # The flow's metadata. With None, an engine runs no code of its own around the flow's function
    # (see `engine_hooks`).
    meta: FlowMeta | None = None


@dataclass(frozen=True, eq=False)
class Body:
    """Base class of all bodies. Subclasses are frozen dataclasses; their fields are their
    arguments.
    """

    # The name of the combinator, such as "pipe". A flow without a name is called by it.
    kind: ClassVar[str] = ""
    # True if the body itself adds the failed part to the path of an error, because only the body
    # knows which item or stage has failed. Otherwise `wiring.located` does that.
    locates: ClassVar[bool] = False
    # Index of the part that receives the whole input unchanged, if there is such a part.
    entry: ClassVar[int | None] = None
    # Index of the part whose result is the result of the whole, if there is such a part.
    outcome: ClassVar[int | None] = None
    # False for a group of stages that an engine has cut out of a pipe. Probes do not see the group,
    # and its stages are reported as those of the whole pipe.
    is_node: ClassVar[bool] = True
    # True if the body reads the first item of a part's generator, in order to recover from an error
    # before that item (see `combinators.streams`).
    starts_generators: ClassVar[bool] = False

    @property
    def stays_in_engine(self) -> bool:
        """True if the combinator has to run in the engine, even if all its parts run in a worker
        process or on another event loop. That is so if it has state that calls share, runs its
        parts concurrently, or has to stop them.
        """
        return False

    def handles(self, kind: type[Exception]) -> bool:
        """Return whether the combinator recovers from such an error of a part."""
        return False

    @property
    def needs(self) -> Mapping[str, Resource[Any]]:
        """The resources that the body itself receives, by parameter."""
        return {}

    @property
    def one_call(self) -> Flow[Any, Any] | None:
        """A flow that only describes the input and result types of one call, or None. For example,
        a `batch` of a function `list[A] -> list[B]` has one with the types `A -> B`.
        """
        return None

    @property
    def parts(self) -> tuple[Part, ...]:
        """The child flows, in order."""
        return ()

    @property
    def is_async(self) -> bool:
        """True if a call returns an awaitable."""
        return any(part.flow.is_async for part in self.parts)

    @property
    def wrapped_function(self) -> Callable[..., Any] | None:
        """The user's function whose name, docstring and module the flow takes over, or None."""
        return None

    @property
    def per_attempt(self) -> Flow[Any, Any] | None:
        """For a flow with the option `retries` or `timeout`, what each of its attempts runs."""
        return None

    @property
    def links(self) -> Iterable[tuple[int, int]]:
        """The edges of the graph, as pairs of indices of parts: the first passes control to the
        second.
        """
        return ()

    def details(self) -> dict[str, Any]:
        """Return the settings to show in a graph, as plain values."""
        return {}

    def sync(self, wiring: Wiring[SyncCall]) -> SyncCall:
        """Return the callable of the whole from synchronous parts."""
        raise NotImplementedError

    def asynchronous(self, wiring: Wiring[AsyncCall]) -> AsyncCall:
        """Return the awaitable callable of the whole."""
        raise NotImplementedError

    def __reduce__(self) -> tuple[Any, ...]:
        # Only the arguments are pickled: caches, locks and other run-time state start empty.
        return type(self), tuple(getattr(self, f.name) for f in fields(self) if f.init)


@dataclass(frozen=True, eq=False, repr=False)
class WrappingBody(Body):
    """A combinator with one part."""

    flow: Flow[Any, Any]

    @property
    def parts(self) -> tuple[Part, ...]:
        """The one flow."""
        return (Part("", self.flow),)


def lift(call: SyncCall) -> AsyncCall:
    """Return a synchronous callable as an awaitable one."""

    async def lifted(value: Any) -> Any:
        return call(value)

    return lifted
