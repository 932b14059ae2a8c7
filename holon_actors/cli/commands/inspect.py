"""`holon inspect`: show the flows of a file without running them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import click

from holon_actors.cli.input.loading import load_all
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.options.params import debug_option, flow_argument, json_option
from holon_actors.cli.output.inspection import Inspection, inspect_flow
from holon_actors.cli.output.reporting import printable
from holon_actors.cli.output.terminal_text import json_line
from holon_actors.cli.servers.served_flows import loaded_entities, loaded_schedules
from holon_actors.flows.loading_errors import NoFlows

_EPILOG = """
JSON of `inspect`: `target`, and `flows` with `name`, `flow_name`, `description`, `tags`, `version`,
`signature`, `is_async`, `pure`, `idempotent`, `isolation`, `max_concurrency`, `global_concurrency`,
`global_rate`, `key_concurrency`, `key_rate`, `durable`, `resources`, `requires`, `input_schema`,
`output_schema`, `graph`. A file with schedules adds `schedules` with `name`, `flow`, `expression`,
`tz`. A file with entities adds `entities` with `name`, `version`, `state`.
"""


@click.command(name="inspect", cls=DetailedCommand, epilog=_EPILOG)
@flow_argument
@json_option
@debug_option
def command(target: str, as_json: bool) -> None:
    """Show the signature, schemas and graph of each flow in a file.

    Imports the file, but does not run its flows.
    """
    try:
        flows = load_all(target)
    except NoFlows:
        if not (loaded_schedules(target) or loaded_entities(target)):
            raise
        flows = {}
    found = [inspect_flow(name, flow) for name, flow in flows.items()]
    schedules = [
        {
            "name": each.name,
            "flow": each.flow if isinstance(each.flow, str) else each.flow.meta.name,
            "expression": each.expression,
            "tz": each.tz,
        }
        for each in loaded_schedules(target)
    ]
    entities = [
        {
            "name": each._entity_name,
            "version": each._entity_version,
            "state": getattr(each._state_class, "__name__", None),
        }
        for each in loaded_entities(target)
    ]
    if as_json:
        others = {"schedules": schedules, "entities": entities}
        present = {name: value for name, value in others.items() if value}
        click.echo(json_line({"target": target, "flows": found} | present))
        return
    for number, inspection in enumerate(found):
        if number:
            click.echo()
        for line in _lines(inspection):
            click.echo(line)
    if found and (schedules or entities):
        click.echo()
    for each in schedules:
        click.echo(printable("schedule {name}: {flow}, {expression} ({tz})".format(**each)))
    for entity in entities:
        click.echo(printable("entity {name}: {state}, version {version}".format(**entity)))


def _lines(found: Inspection) -> Iterator[str]:
    yield printable(f"{found.name}{found.signature}")
    if found.description:
        yield f"    {printable(found.description)}"
    for title, text in _facts(found):
        yield f"    {title:<8} {printable(text)}"


def _facts(found: Inspection) -> Iterator[tuple[str, str]]:
    if found.flow_name != found.name:
        yield "name", found.flow_name
    if found.tags:
        yield "tags", ", ".join(found.tags)
    if found.version:
        yield "version", found.version
    yield "runs", _runs(found)
    if found.resources:
        yield "needs", ", ".join(found.resources)
    if found.requires:
        yield "requires", ", ".join(found.requires)
    yield "input", _schema(found.input_schema)
    yield "output", _schema(found.output_schema)
    yield "graph", _graph(found)


def _runs(found: Inspection) -> str:
    marks = {
        "async": found.is_async,
        "pure": found.pure,
        "idempotent": found.idempotent,
        "durable": found.durable,
    }
    named = [name for name, holds in marks.items() if holds]
    limit = [f"at most {found.max_concurrency} at once"] if found.max_concurrency else []
    if found.global_concurrency:
        limit.append(f"at most {found.global_concurrency} at once on all engines")
    if found.global_rate:
        limit.append(f"at most {found.global_rate} on all engines")
    if found.key_concurrency:
        limit.append(f"at most {found.key_concurrency} at once for each key")
    if found.key_rate:
        limit.append(f"at most {found.key_rate} for each key")
    return ", ".join([f"isolation {found.isolation}", *limit, *named])


def _schema(schema: dict[str, Any] | None) -> str:
    if schema is None:
        return "no JSON Schema"
    return json_line(schema) if schema else "anything"


def _graph(found: Inspection) -> str:
    kinds = ", ".join(f"{count} {kind}" for kind, count in found.graph.kinds.items())
    return f"{found.graph.nodes} nodes ({kinds}), {found.graph.depth} deep"
