"""How a call has ended, in a form that can be compared between the ways of running."""

from __future__ import annotations

import dataclasses
from collections.abc import AsyncIterable, Awaitable
from dataclasses import dataclass, field
from typing import Any

from pydantic import BaseModel

from holon_actors import FlowInputError, HolonError
from holon_actors.runtime.outcomes import outcome_of_error


class Including(str):
    """Equals any text that includes it."""

    __slots__ = ()
    __hash__ = str.__hash__

    def __eq__(self, other: object) -> bool:
        return isinstance(other, str) and self in other

    def __repr__(self) -> str:
        return f"Including({super().__repr__()})"


@dataclass(frozen=True)
class Failure:
    """`outcome` is the name of a `CallOutcome`. The other fields are empty if a way hides them."""

    outcome: str
    cls: str = ""
    text: str = ""
    attributes: dict[str, Any] = field(default_factory=dict)
    cause: Failure | None = None
    members: tuple[Failure, ...] = ()


@dataclass(frozen=True, eq=False)
class Ending:
    """`result` is the list of the items for a generator, also if that has failed."""

    result: Any = None
    failure: Failure | None = None

    def __eq__(self, other: object) -> bool:
        """Unlike the results themselves, tell 2 from 2.0, and look at derived attributes."""
        return (
            isinstance(other, Ending)
            and repr(_state(self.result)) == repr(_state(other.result))
            and self.failure == other.failure
        )

    __hash__ = None


def failure_of(error: BaseException) -> Failure:
    names = ("flow", "parameter", "reason") if isinstance(error, FlowInputError) else ()
    found = {name: getattr(error, name, None) for name in (*names, "errno", "filename", "left")}
    # How Holon has come to an error of its own is no part of the contract.
    cause = None if isinstance(error, HolonError) else error.__cause__
    return Failure(
        outcome_of_error(error).name,
        type(error).__name__,
        str(error),
        {name: value for name, value in found.items() if value is not None},
        None if cause is None else failure_of(cause),
        tuple(map(failure_of, getattr(error, "exceptions", ()))),
    )


async def ending_of(call: Awaitable[Any] | AsyncIterable[Any], failure_of=failure_of) -> Ending:
    """Wait for a result, or read a stream to its end."""
    items = [] if isinstance(call, AsyncIterable) else None
    try:
        if items is None:
            return Ending(await call)
        async for item in call:
            items.append(item)  # those before an error count
    except Exception as error:  # noqa: BLE001  # it is compared
        return Ending(items, failure_of(error))
    return Ending(items)


def _state(value: Any) -> Any:
    """Return a value whose `repr` also has what equality ignores, such as derived attributes."""
    if isinstance(value, BaseModel):
        return value, sorted(value.model_fields_set), value.__pydantic_private__
    if dataclasses.is_dataclass(value):
        return value, sorted(vars(value).items())
    if type(value) is dict:
        return {key: _state(value[key]) for key in sorted(value)}
    return list(map(_state, value)) if type(value) is list else value
