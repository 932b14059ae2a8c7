"""Keeps the flows that only serve another one from becoming endpoints by accident.

`holon serve FILE` publishes every flow of the file. An *inner* flow is a stage of a composition, a
step of a durable flow, or the flow of a schedule. A client that called it would skip what comes
before it, such as a check or an approval. But it may be meant as an endpoint too, and a server that
left it out would pass its health check and replace a working one. So the file has to say which.

Steps are declared nowhere, so they are found by the names that a durable function uses. That guess
is frozen. It can only stop a server from starting, and `http=` overrides it.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from inspect import unwrap
from types import FunctionType
from typing import Any

from holon_actors.cli.input import loading
from holon_actors.cli.servers.served_flows import is_schedule_of, loaded_schedules
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow
from holon_actors.flows.requirements import stages_of
from holon_actors.util.code_names import find_operands

AnyFlow = Flow[Any, Any]


def check_endpoints(target: str, flows: Sequence[AnyFlow]) -> None:
    """Raise `ConfigError` if inner flows among the `flows` of a file have no `http=`."""
    roles = _find_roles(target, flows)
    lines = [f"  {flow.meta.name}: {role}" for flow, role in roles if flow.meta.http is None]
    if lines:
        heading = f"{target}: any client could call these flows directly:"
        advice = (
            "give each http=False to keep it from clients, or http=True to serve it; or serve only"
            " one flow, as FILE:FLOW"
        )
        raise ConfigError("\n".join([heading, *lines, advice]))


def flows_for_grpc(target: str, flows: Sequence[AnyFlow]) -> list[AnyFlow]:
    """Return the `flows` of a file without the inner ones that have `http=False`."""
    hidden = [flow for flow, _ in _find_roles(target, flows) if flow.meta.http is False]
    return [flow for flow in flows if flow not in hidden]


def _find_roles(target: str, flows: Sequence[AnyFlow]) -> list[tuple[AnyFlow, str]]:
    """Return the inner flows, each with what it is for."""
    if loading.names_flow(target):
        return []
    # A flow is known by its body, which its copies under other names share.
    roles: dict[int, str] = {}
    schedules = loaded_schedules(target)
    scheduled = [schedule.flow for schedule in schedules if isinstance(schedule.flow, Flow)]
    for owner in (*flows, *scheduled):
        for part, role in _parts_of(owner):
            if part.body is not owner.body:
                roles.setdefault(id(part.body), f"{role} of {owner.meta.name}")
    for flow in flows:
        if any(is_schedule_of(schedule, flow) for schedule in schedules):
            roles.setdefault(id(flow.body), "it runs on a schedule")
    return [(flow, roles[id(flow.body)]) for flow in flows if id(flow.body) in roles]


def _parts_of(owner: AnyFlow) -> Iterator[tuple[AnyFlow, str]]:
    """Yield the stages and the steps of a flow at any depth, each with its role."""
    pending = [(owner, "a stage")]
    visited = set()
    while pending:
        flow, role = pending.pop()
        for stage in stages_of(flow):
            if stage in visited:
                continue
            visited.add(stage)
            yield stage, role
            if stage.meta.durable:
                function = stage.body.wrapped_function
                pending += [(step, "a step") for step in _flows_used_by(function)]


def _flows_used_by(function: Any) -> Iterator[AnyFlow]:
    """Yield the flows that a function names, also through plain functions of its module."""
    function = unwrap(function)
    if type(function) is not FunctionType:
        return
    functions = [function]
    for current in functions:  # The loop appends to the list.
        for value in _values_named_by(current):
            # `isinstance` would evaluate a lazy object.
            if issubclass(type(value), Flow):
                yield value
            elif type(value) is FunctionType:
                helper = unwrap(value)
                is_local = getattr(helper, "__globals__", None) is function.__globals__
                if is_local and helper not in functions:
                    functions.append(helper)


def _values_named_by(function: FunctionType) -> Iterator[Any]:
    """Yield the global and enclosed values that a function uses. Of a table such as a dict of
    steps, yield the entries.
    """
    # `co_names` would have the names of attributes too.
    names = find_operands(function.__code__, "LOAD_GLOBAL")
    values: list[Any] = [function.__globals__.get(name) for name in names]
    for cell in function.__closure__ or ():
        with suppress(ValueError):  # The variable has not been assigned yet.
            values.append(cell.cell_contents)
    for value in values:
        if type(value) is dict:
            yield from value.values()
        elif type(value) in (list, tuple):
            yield from value
        else:
            yield value
