"""Applies the `reduce=` function of a job, which combines the results of its slices.

The client applies the function, and the coordinator stores only its name. Another client that
awaits the job can look the name up if it is one of the standard functions listed here. Any other
function has to be passed again.
"""

import math
import operator
from collections.abc import Callable
from functools import reduce as fold
from typing import Any

from holon_actors.jobs import JobError

Reduce = Callable[..., Any]

_TAKE_A_LIST: tuple[Reduce, ...] = (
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
_TAKE_TWO_VALUES: tuple[Reduce, ...] = (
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
_UNKNOWN = "?"  # Prefixes the name of a function that only the submitting client has.


def _full_name(function: Reduce) -> str:
    module = getattr(function, "__module__", None) or type(function).__module__
    name = getattr(function, "__qualname__", None) or type(function).__qualname__
    return name if module == "builtins" else f"{module.lstrip('_')}.{name}"


_KNOWN = {_full_name(function): function for function in (*_TAKE_A_LIST, *_TAKE_TWO_VALUES)}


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
    if function in _TAKE_TWO_VALUES and parts:
        return fold(function, parts)
    return function(parts)
