"""The items of the list in docs/differences.md. Each changes what a way is expected to give.

A row is a function of a call's name and of the ending that is expected so far. It returns the
ending to expect instead, `CANNOT` for a call that the way cannot be given, or None to leave it.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from typing import Any

from pydantic_core import to_jsonable_python

from holon_actors.flows.inputs import NO_INPUT
from tests.conformance.catalog import CALLS, Gift, Item
from tests.conformance.endings import Ending, Failure, Including
from tests.conformance.ways import streams

CANNOT = Ending("the way has no means to make this call")
Change = Callable[[str, Ending], Ending | None]

# In the order of that list: the title, the kinds of ways, and the change.
ROWS: list[tuple[str, tuple[str, ...], Change]] = []
_NODES = ("routers", "mesh.call", "clusters")
_COMMANDS = ("holon run", "holon call")
_CONSUMERS = ("Redis", "Kafka")
_SERVERS = ("HTTP", "gRPC")


def row(title: str, *kinds: str) -> Callable[[Change], Change]:
    def add(change: Change) -> Change:
        ROWS.append((title, kinds, change))
        return change

    return add


def _invalid(text: str, cls: str = "FlowInputError") -> Ending:
    return Ending(failure=Failure("INVALID_INPUT", cls, Including(text)))


def _as_json(value: Any) -> Any:
    if isinstance(value, timedelta):
        return value.total_seconds()
    return json.loads(json.dumps(to_jsonable_python(value)).replace('Z"', '+00:00"'))


@row("No streams", "processes", "jobs", "mesh.call", "clusters", "Dask and Ray", *_CONSUMERS)
def _(name, ending):
    return CANNOT if streams(CALLS[name].flow) else None


@row("Subclasses need a hint", *_NODES)
def _(name, ending):
    if Gift in (type(CALLS[name].input), type(ending.result)):
        return Ending(failure=Failure("FAILED", "CodecError", Including("Gift")))
    return None


@row("Errors need registering", *_NODES, "Dask and Ray", "holon call")
def _(name, ending):
    def received(failure):
        if failure is None:
            return None
        if failure.cls in ("Unregistered", "StopIteration"):
            return Failure("FAILED", "RemoteError", Including(failure.text))
        return replace(failure, cause=received(failure.cause))

    return replace(ending, failure=received(ending.failure))


@row("Input is JSON", *_COMMANDS, *_CONSUMERS)
def _(name, ending):
    value = CALLS[name].input
    is_json = value is NO_INPUT or json.loads(json.dumps(value, default=repr)) == value
    return None if is_json else CANNOT


@row("Input is required", "holon run")
def _(name, ending):
    is_missing = name == "no input for a required parameter"
    return _invalid("pass --input", "InputRejected") if is_missing else None


@row("A record always has input", "Kafka")
def _(name, ending):
    return {
        "no input for a default": Ending("None"),
        "no input for a pipe": Ending("'None'"),
        "no input with retries": _invalid("got None"),
        "on_error": _invalid("got None"),
    }.get(name)


@row("Results follow their hint", *_SERVERS, *_CONSUMERS)
def _(name, ending):
    return Ending(Item("tea")) if name == "a result of a subclass" else None


@row("Instances are validated again", *_SERVERS)
def _(name, ending):
    return {
        "a validated model": Ending("(200, '200 cents')"),
        "an instance after __post_init__": Ending("(200, 150)"),
        "an instance with a required InitVar": _invalid("password"),
    }.get(name)


@row("The schema limits inputs", *_SERVERS)
def _(name, ending):
    return {
        "Args with a setting": _invalid("parameter 'force'"),
        "Args with retries": _invalid("parameter 'force'"),
        "a subclass that no hint names": Ending(repr(Item("tea"))),
    }.get(name)


@row("A dict can be the request", "gRPC")
def _(name, ending):
    return Ending("1") if name == "a dict that names the only parameter" else None


@row("Results are JSON", *_SERVERS, *_COMMANDS, *_CONSUMERS)
def _(name, ending):
    return replace(ending, result=_as_json(ending.result))


@row("Errors are statuses", *_SERVERS)
def _(name, ending):
    if (failure := ending.failure) is None:
        return None
    if failure.outcome == "FAILED":
        text = Including(f"flow {CALLS[name].flow.meta.name!r} failed")
    elif failure.outcome == "INVALID_INPUT" and failure.attributes:  # a client may find it first
        parameter = failure.attributes.get("parameter")
        text = Including("parameter '" if parameter else failure.attributes["reason"])
    else:
        text = Including(failure.text)
    return replace(ending, failure=Failure(failure.outcome, text=text))


@row("Errors are text", *_COMMANDS, *_CONSUMERS)
def _(name, ending):
    if (failure := ending.failure) is None:
        return None
    # The exit code of a failed check is that of an invalid input.
    rejected = "INVALID_INPUT" if failure.cls == "FlowInputError" else "FAILED"
    outcome = rejected if failure.outcome == "REJECTED" else failure.outcome
    text = "CancelledError" if failure.cls == "FlowExited" else failure.text
    return replace(ending, failure=Failure(outcome, failure.cls, Including(text)))


def expected(kind: str, name: str, ending: Ending) -> tuple[Ending, set[str]]:
    """Return what a kind of way gives for a call that has this ending on a plain engine, and the
    titles of the rows that make it differ.
    """
    titles = set()
    for title, kinds, change in ROWS:
        changed = change(name, ending) if kind in kinds and ending is not CANNOT else None
        if changed is not None and repr(changed) != repr(ending):
            ending = changed
            titles.add(title)
    return ending, titles
