"""The settings that a flow keeps as a stage, and a summary of those within a composition.

A setting is *explicit* if the user wrote it for this flow. `flow.meta.isolation` may also be one
that a combinator has inherited from its parts.

An engine reads the `Summary` to decide where the parts of a composition run. The last section
tracks whether a call that waits for a limit has begun to run any function.

A *stage* is a flow within a composition. Its *settings* are its isolation, which says where an
engine runs it, and its concurrency limit. An *execution* is one call of a flow on an engine.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from holon_actors.flows.meta import FlowMeta, Isolation
from holon_actors.flows.pickled_names import Token, new_token
from holon_actors.flows.running import current_execution

if TYPE_CHECKING:
    from holon_actors.flows.flow import Flow
    from holon_actors.flows.resources import Resource


class StageCancelled(BaseException):
    """Unwinds a sync composition that waits for a stage, when its call is cancelled. Like
    `asyncio.CancelledError`, it passes `retry` and `fallback`.
    """


@dataclass(frozen=True, slots=True)
class Limit:
    """A `max_concurrency`. Copies of a flow have the same limit, and so share it."""

    # How many calls may run at once.
    most: int
    # Identifies the limit. A composition is made after its parts, so its token is greater than
    # theirs.
    token: Token

    @classmethod
    def of(cls, most: int | None) -> Limit | None:
        """Return a new limit, or None for no limit."""
        return None if most is None else cls(most, new_token())

    @classmethod
    def of_flow(cls, meta: FlowMeta) -> Limit | None:
        """Return a new limit for one engine, which may not exceed the limit for all engines."""
        limits = (meta.max_concurrency, meta.global_concurrency)
        return cls.of(min(filter(None, limits), default=None))


class Settings(NamedTuple):
    """The explicit settings of a flow."""

    isolation: Isolation = "auto"
    limit: Limit | None = None


NO_SETTINGS = Settings()
# The values of `Summary.abandons`: which thread may go on reading the input after a failure.
OWN_THREAD = 1  # A thread that an async function has started itself.
STAGE_THREAD = 2  # The thread of a stage with thread isolation.

# These combinators may stop a part that is still running.
_STOP = ("timeout", "race", "parallel", "split", "map", "filter")
# These combinators start by calling their first part.
_PASSING = ("pipe", "retry", "timeout", "throttle", "rate_limit")
# These do so too, and recover from the errors of that part.
_RECOVERING = ("fallback", "on_error", "result")


class Summary(NamedTuple):
    """What a flow and all its parts, at any depth, have set and need."""

    isolations: frozenset[str] = frozenset()  # Only explicit isolations count.
    limits: frozenset[Limit] = frozenset()
    resources: tuple[Resource[Any], ...] = ()
    # Where all of it can run as one piece: "loop", "thread" or "process". None if parts of it
    # belong elsewhere, or if its combinators have to stay in the engine.
    place: str | None = None
    # Which thread a failed call may leave behind that still reads the input: `OWN_THREAD`,
    # `STAGE_THREAD`, or 0 for none.
    abandons: int = 0

    @property
    def leaves_the_loop(self) -> bool:
        """True if a part runs in a thread or a process."""
        return not self.isolations.isdisjoint(("thread", "process"))


def summary_of(flow: Flow[Any, Any]) -> Summary:
    """Return the summary of a flow. It is computed once."""
    summary: Summary | None = flow.__dict__.get("_summary")
    if summary is None:
        summary = flow.__dict__["_summary"] = _summarized(flow)
    return summary


def attempt_of(flow: Flow[Any, Any]) -> Flow[Any, Any]:
    """Return a flow without its options `retries` and `timeout`. It has the explicit settings."""
    attempt = flow.body.per_attempt
    return flow if attempt is None else attempt


def is_durable(flow: Flow[Any, Any]) -> bool:
    """Return whether a flow needs a store to be served: it, or a part at any depth, has
    `durable=True` or waits for an event. It is computed once.
    """
    answer: bool | None = flow.__dict__.get("_is_durable")
    if answer is None:
        answer = flow.__dict__["_is_durable"] = (
            (flow.given_meta is not None and flow.given_meta.durable)
            or flow.body.kind == "wait_for_event"
            or any(is_durable(part.flow) for part in flow.body.parts)
        )
    return answer


def _summarized(flow: Flow[Any, Any]) -> Summary:
    parts = [summary_of(part.flow) for part in flow.body.parts]
    isolation, limit = flow.settings
    isolations: frozenset[str] = frozenset({isolation} - {"auto"})
    limits = frozenset[Limit]() if limit is None else frozenset({limit})
    needed = [*flow.body.needs.values()]
    for part in parts:
        isolations |= part.isolations
        limits |= part.limits
        needed += part.resources

    place = {"auto": None, "inline": "loop"}.get(isolation, isolation)
    if isolation == "auto" and len({part.place for part in parts}) == 1:
        place = parts[0].place
        if not _can_move(flow, place, limits):
            place = None

    abandons = 0
    if flow.body.kind in _STOP and "thread" in isolations:
        abandons = STAGE_THREAD
    elif flow.body.kind == "timeout" and flow.is_async:
        abandons = OWN_THREAD
    abandons = max([abandons, *(part.abandons for part in parts)])
    return Summary(isolations, limits, tuple(dict.fromkeys(needed)), place, abandons)


def _can_move(flow: Flow[Any, Any], place: str | None, limits: frozenset[Limit]) -> bool:
    """Return whether a combinator can run in the place where all its parts run."""
    if place == "loop":
        return True
    if place == "thread" and not flow.is_async:
        return True
    if flow.body.stays_in_engine:
        return False
    # Each limit has its own processes, so parts with different limits cannot share one.
    return place != "process" or len(limits) <= 1


class PermitWatcher(Protocol):
    """Follows the stages of one call at their limits. An engine calls it, from any thread."""

    def waiting(self) -> AbstractContextManager[None]:
        """Return the block within which a stage waits for a permit."""

    def note_permit(self) -> None:
        """Note that a stage has got its permits."""

    def keep(self, limits: Collection[Limit], result: Any) -> Any:
        """Return what to pass on as the result of a stage, which still has its permits."""


permit_watcher: ContextVar[PermitWatcher | None] = ContextVar("holon_permit_watcher", default=None)


# --- calls that wait before they have begun ---


def first_limits(flow: Flow[Any, Any]) -> Iterator[object]:
    """Yield the bodies and limits for which a call may have to wait before any function runs.

    Within a combinator such as `fallback`, the list ends at the first wait that can fail. After
    such a failure the combinator goes on with another function, so the call may have had an effect.
    """
    is_recovered = False
    while flow.body.kind in _PASSING + _RECOVERING:
        kind = flow.body.kind
        can_fail = kind == "timeout" or getattr(flow.body, "store", None)
        if is_recovered and can_fail:
            return
        is_recovered |= kind in _RECOVERING
        yield flow.body
        flow = flow.body.parts[0].flow
        yield flow.settings.limit
    if not is_recovered:
        yield flow.body  # This may be a `batch`, for which calls wait too.


@contextmanager
def waiting_for(limits: Collection[object], cancellation: type[BaseException]) -> Iterator[None]:
    """Note that the running call waits for a limit or a rate within the block. Raises
    `cancellation` if its caller has given up meanwhile. See `Execution._start_waiting`.
    """
    execution = current_execution.get()
    may_go_on = None if execution is None else execution._start_waiting(limits)
    yield
    if may_go_on is not None and not may_go_on():
        raise cancellation
