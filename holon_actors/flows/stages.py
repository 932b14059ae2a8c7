"""The settings that a flow keeps as a stage, and a summary of those within a composition.

A setting is *explicit* if the user wrote it for this flow. `flow.meta.isolation` may also be one
that a combinator has inherited from its parts.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from holon_actors.flows.pickled_names import Token, new_token
from holon_actors.flows.running import current_execution

if TYPE_CHECKING:
    from holon_actors.flows.flow import Flow
    from holon_actors.flows.meta import FlowMeta
    from holon_actors.flows.resources import Resource


class StageCancelled(BaseException):
    """Unwinds a sync composition that waits for a stage, when its call is cancelled. Like
    `asyncio.CancelledError`, it passes `retry` and `fallback`.
    """


@dataclass(frozen=True, slots=True)
class Limit:
    """A `max_concurrency`. Copies of a flow have the same limit, and so share it."""

    most: int
    token: Token  # of a composition greater than of its parts, as it was made later

    @classmethod
    def of(cls, most: int | None) -> Limit | None:
        """Return a new limit, or None for no limit."""
        return None if most is None else cls(most, new_token())

    @classmethod
    def of_flow(cls, meta: FlowMeta) -> Limit | None:
        """Return a new limit for one engine, which may not exceed the limit for all engines."""
        given = (meta.max_concurrency, meta.global_concurrency)
        return cls.of(min(filter(None, given), default=None))


class Settings(NamedTuple):
    """The explicit settings of a flow."""

    isolation: str = "auto"
    limit: Limit | None = None


NO_SETTINGS = Settings()
OWN_THREAD, STAGE_THREAD = 1, 2  # a thread that an async function has started, or that of a stage
_STOP = ("timeout", "race", "parallel", "split", "map", "filter")  # may stop their running parts
_PASSING = ("pipe", "retry", "timeout", "throttle", "rate_limit")
_RECOVERING = ("fallback", "on_error", "result")


class Summary(NamedTuple):
    """What a flow and all its parts, at any depth, have set and need."""

    isolations: frozenset[str] = frozenset()  # the explicit ones
    limits: frozenset[Limit] = frozenset()
    resources: tuple[Resource[Any], ...] = ()
    # Where all of it can run as one piece: "loop", "thread" or "process". None if parts of it
    # belong elsewhere, or if its combinators have to stay in the engine.
    place: str | None = None
    abandons: int = 0  # who may read the input after a failure: 0, `OWN_THREAD` or `STAGE_THREAD`

    @property
    def leaves_the_loop(self) -> bool:
        """True if a part runs in a thread or a process."""
        return not self.isolations.isdisjoint(("thread", "process"))


def summary_of(flow: Flow[Any, Any]) -> Summary:
    """Return the summary of a flow. It is computed once."""
    found: Summary | None = flow.__dict__.get("_summary")
    if found is None:
        found = flow.__dict__["_summary"] = _summarized(flow)
    return found


def attempt_of(flow: Flow[Any, Any]) -> Flow[Any, Any]:
    """Return a flow without its options `retries` and `timeout`. It has the explicit settings."""
    return flow if (attempt := flow.body.per_attempt) is None else attempt


def is_durable(flow: Flow[Any, Any]) -> bool:
    """Return whether a flow needs a store to be served: it, or a part at any depth, has
    `durable=True` or waits for an event. It is computed once.
    """
    found: bool | None = flow.__dict__.get("_is_durable")
    if found is None:
        found = flow.__dict__["_is_durable"] = (
            (flow.given_meta is not None and flow.given_meta.durable)
            or flow.body.kind == "wait_for_event"
            or any(is_durable(part.flow) for part in flow.body.parts)
        )
    return found


def _summarized(flow: Flow[Any, Any]) -> Summary:
    parts = [summary_of(part.flow) for part in flow.body.parts]
    isolation, limit = flow.settings
    isolations = frozenset({isolation} - {"auto"}).union(*(part.isolations for part in parts))
    limits = frozenset(() if limit is None else (limit,)).union(*(part.limits for part in parts))
    needed = [*flow.body.needs.values(), *(each for part in parts for each in part.resources)]
    place = {"auto": None, "inline": "loop"}.get(isolation, isolation)
    if isolation == "auto" and len({part.place for part in parts}) == 1:
        place = parts[0].place
        if not _can_move(flow, place, limits):
            place = None
    abandons = OWN_THREAD if flow.body.kind == "timeout" and flow.is_async else 0
    abandons = STAGE_THREAD if flow.body.kind in _STOP and "thread" in isolations else abandons
    abandons = max([abandons, *(part.abandons for part in parts)])
    return Summary(isolations, limits, tuple(dict.fromkeys(needed)), place, abandons)


def _can_move(flow: Flow[Any, Any], place: str | None, limits: frozenset[Limit]) -> bool:
    """Return whether a combinator can run in the place where all its parts run."""
    if place == "loop" or (place == "thread" and not flow.is_async):
        return True
    # The processes of one limit run nothing that has another limit.
    return not flow.body.stays_in_engine and (place != "process" or len(limits) <= 1)


def _first_limits(flow: Flow[Any, Any]) -> Iterator[object]:
    """Yield the bodies and limits that a call has to pass before any function runs. A wait that can
    fail does not count within a recovery, as that goes on with another function.
    """
    is_recovered = False
    while (kind := flow.body.kind) in _PASSING + _RECOVERING:
        if is_recovered and (kind == "timeout" or getattr(flow.body, "store", None)):
            return
        is_recovered |= kind in _RECOVERING
        yield flow.body
        yield (flow := flow.body.parts[0].flow).settings.limit
    if not is_recovered:
        yield flow.body  # which may be a `batch`


def start_waiting(limits: Collection[object]) -> Callable[[], bool]:
    """Note on the execution of a call that waits if nothing has run yet. Returns what ends the
    wait, and tells whether the call may go on: its caller may have seen that it had not begun.
    """
    execution = current_execution.get()
    is_first = execution is not None and not execution.has_begun
    if not (is_first and any(a is b for a in _first_limits(execution.flow) for b in limits)):
        return lambda: True
    if execution.has_begun is None:  # or an abandoned attempt may just have set it
        execution.has_begun = False

    def end() -> bool:
        execution.has_begun = True
        return not (execution.withdrawn or execution.done())

    return end


@contextmanager
def waiting_for(limits: Collection[object], cancellation: type[BaseException]) -> Iterator[None]:
    """Like `start_waiting`, for a call that waits for a limit or a rate within the block."""
    may_go_on = start_waiting(limits)
    yield
    if not may_go_on():
        raise cancellation
