"""Built-in hints are checked exactly as pydantic checks them."""

import typing
from decimal import Decimal
from typing import Annotated, Any

import pytest
from pydantic import Field, StrictInt, TypeAdapter

from holon_actors.typed_values.builtin_hints import find_builtin_schema
from holon_actors.typed_values.hint_checks import check_of

HINTS = [bool, bytes, float, int, str, list, dict, list[Any], list[int], list[list[float]]]
HINTS += [dict[str, Any], dict[int, list[str | None]], int | None, None | list[bytes]]
HINTS += [typing.List[int], typing.Dict, typing.Optional[str]]  # noqa: UP006, UP045
VALUES = [None, True, 1, 1.5, "1", "yes", b"1", Decimal(2), [], ["1", None], [[1]], (1, 2), {3}]
VALUES += [{}, {"1": ["a"]}, {1: 2}, range(2), float("nan"), 2**70]


def describe_outcome(check, value):
    try:
        return repr(check(value))
    except ValueError as error:
        return f"{type(error)}: {error}"


@pytest.mark.parametrize("hint", HINTS, ids=str)
def test_each_value_has_the_result_or_the_error_that_pydantic_gives(hint):
    assert find_builtin_schema(hint) is not None
    ours = check_of(hint)
    theirs = TypeAdapter(hint).validate_python
    for value in VALUES:
        assert describe_outcome(ours, value) == describe_outcome(theirs, value)


@pytest.mark.parametrize(
    "hint",
    [
        StrictInt,
        list[Annotated[int, Field(gt=0)]],
        int | str | None,
        set[int],
        list["int"],
        dict[str],
    ],
    ids=str,
)
def test_any_other_hint_is_left_to_pydantic(hint):
    assert find_builtin_schema(hint) is None
