"""Finds the *last functions* of a flow: those whose results reach its caller, and no other stage.

In `load | parallel([a, b])` these are `a` and `b`.
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

from holon_actors.flows.calling.function_body import FunctionBody
from holon_actors.flows.flow import Flow

# These combinators return the very object that one of their parts has returned.
_RETURNING = frozenset(
    {"pipe", "retry", "timeout", "fallback", "on_error", "when", "race", "maybe", "merge"}
    | {"throttle", "rate_limit", "shield", "child"}
)
# These pass the results of their parts to a function, or use them only for a decision.
_CONSUMING = frozenset({"tap", "validate", "filter", "reduce", "repeat", "loop"})


class LastFunctions(NamedTuple):
    """The last functions of a flow."""

    names: frozenset[str]  # see `FunctionBody.qualified_name`
    close_resources: bool  # One of them needs a resource with the scope "call".
    # The result of each is the whole result of one call. That is not so within `map`, which
    # collects results, or `memoize`, which shares them between calls.
    return_whole_result: bool


def last_functions(flow: Flow[Any, Any]) -> LastFunctions:
    """Return the last functions of a flow, except for any that is an earlier stage too."""
    cached: LastFunctions | None = flow.__dict__.get("_last_functions")
    if cached is not None:
        return cached
    functions = []
    earlier_names = set()
    return_whole_result = True
    for node, is_last in _nodes(flow, is_last=True):
        body = node.body
        if isinstance(body, FunctionBody) and is_last:
            functions.append(body)
        elif isinstance(body, FunctionBody):
            earlier_names.add(body.qualified_name)
        elif is_last and body.parts and body.kind not in _RETURNING:
            return_whole_result = False
    names = frozenset(body.qualified_name for body in functions) - earlier_names
    close_resources = any(body.closes_resources for body in functions)
    last = LastFunctions(names, close_resources, return_whole_result)
    flow.__dict__["_last_functions"] = last
    return last


def _nodes(flow: Flow[Any, Any], *, is_last: bool) -> Iterator[tuple[Flow[Any, Any], bool]]:
    """Yield a flow and all flows within it, and whether their results reach only the caller."""
    yield flow, is_last
    body = flow.body
    parts = body.parts
    if body.kind in _CONSUMING:
        last_parts = parts[:0]
    elif body.kind == "pipe" and body.outcome is not None:
        last_parts = parts[body.outcome :]
    elif body.kind in ("when", "split"):  # Their first part is the predicate or the splitter.
        last_parts = parts[1:]
    else:
        last_parts = parts
    last_selectors = {part.selector for part in last_parts}
    for part in parts:
        yield from _nodes(part.flow, is_last=is_last and part.selector in last_selectors)
