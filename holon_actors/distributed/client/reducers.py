"""Functions that join the results of slices, and those of them that other clients know by name."""

from __future__ import annotations

import math
import operator
from collections.abc import Callable
from functools import reduce as fold
from typing import Any

from holon_actors.jobs import JobError

Reduce = Callable[..., Any]

_OF_A_LIST: tuple[Reduce, ...] = (
    all,
    any,
    len,
    list,
    max,
    min,
    set,
    sorted,
    sum,
    tuple,
    math.fsum,
    math.prod,
)
_OF_TWO: tuple[Reduce, ...] = (
    operator.add,
    operator.and_,
    operator.concat,
    operator.matmul,
    operator.mul,
    operator.or_,
    operator.xor,
    math.gcd,
    math.lcm,
)
_UNKNOWN = "?"  # prefixes the name of a function that only the submitting client has


def _full_name(function: Reduce) -> str:
    module = getattr(function, "__module__", None) or type(function).__module__
    name = getattr(function, "__qualname__", None) or type(function).__qualname__
    return name if module == "builtins" else f"{module.lstrip('_')}.{name}"


_KNOWN = {_full_name(function): function for function in (*_OF_A_LIST, *_OF_TWO)}


def name_of(function: Reduce | None) -> str:
    """Return the name of a function, for other clients of the job."""
    if function is None:
        return ""
    name = _full_name(function)
    return name if _KNOWN.get(name) is function else f"{_UNKNOWN}{name}"


def known_by_name(name: str, job_id: str) -> Reduce | None:
    """Return the function that a job was submitted with. Raises `JobError` if it is not known
    here.
    """
    if not name:
        return None
    try:
        return _KNOWN[name]
    except KeyError:
        text = (
            f"job {job_id!r} combines its results with {name.lstrip(_UNKNOWN)}, which only the"
            f" submitting client has: pass job({job_id!r}, reduce=...)"
        )
        raise JobError(text) from None


def applied(function: Reduce, parts: list[Any]) -> Any:
    """Return the parts as one value. Functions of two values, such as `operator.add`, get them one
    after the other.
    """
    if function in _OF_TWO and parts:
        return fold(function, parts)
    return function(parts)
