"""`holon schedules`: list, store and delete the schedules of a store.

This module turns the command line into a `Schedule`. `stored_schedules.py` talks to the store.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from holon_actors.cli.exits import ExitCode
from holon_actors.cli.input.run_input import input_of, untyped_input_of
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.options.durable import store_option
from holon_actors.cli.options.params import (
    DURATION,
    debug_option,
    duration_option,
    input_format_option,
    input_option,
    json_option,
    max_input_option,
)
from holon_actors.cli.options.verbs import Verb, VerbCommand, parse_verb
from holon_actors.cli.output.logs import readable_logs
from holon_actors.cli.servers.served_flows import flow_to_call
from holon_actors.flows.inputs import ExternalInput, NamedInput

if TYPE_CHECKING:
    from holon_actors.durable import Schedule


_SCHEDULE_OPTIONS = ("cron", "every", "tz", "catchup", "overlap", "key", "tags")
_VERBS = {
    "list": Verb("[PREFIX]", ("limit", "after"), example="--store jobs.db"),
    "put": Verb(
        "NAME FLOW",
        (*_SCHEDULE_OPTIONS, "deadline", "sources", "input_format", "max_input"),
        example='daily report --cron "0 7 * * *" --store jobs.db',
    ),
    "delete": Verb("NAME", example="daily --store jobs.db"),
}

_EPILOG = """
`put` needs --cron or --every, and creates a missing store.

JSON of `schedules put`: `name`, `next_at`.

JSON of `schedules delete`: `name`, `deleted`.

JSON of `schedules list`: as for `holon jobs schedules`.
"""


@click.command(name="schedules", cls=VerbCommand, verbs=_VERBS, epilog=_EPILOG)
@click.argument("words", nargs=-1, metavar="[VERB ARGUMENTS]")
@store_option
@click.option("--limit", type=click.IntRange(min=1), metavar="N", help="List at most N schedules.")
@click.option("--after", metavar="NAME", help="Start the list after this name.")
@click.option("--cron", metavar="EXPRESSION", help='The times, such as "0 7 * * mon-fri".')
@click.option("--every", type=DURATION, help="An interval, instead of --cron.")
@click.option("--tz", default="UTC", show_default=True, metavar="ZONE", help="Time zone of --cron.")
@input_option()
@input_format_option
@max_input_option("input")
@click.option(
    "--catchup",
    type=click.Choice(["latest", "all", "skip"]),
    default="latest",
    show_default=True,
    help="Which missed times still get a job.",
)
@click.option("--overlap", is_flag=True, help="Start a job even if the last one is unfinished.")
@click.option("--key", metavar="KEY", help="The key of each job, such as a tenant.")
@click.option("--tag", "tags", multiple=True, metavar="TAG", help="A tag of each job. Repeatable.")
@click.option("--deadline", type=DURATION, help="Fail a job that takes longer than this.")
@duration_option("--timeout", "30s", "Exit with 4 if the store does not respond within this time.")
@json_option
@debug_option
def command(words: tuple[str, ...], store_address: str | None, **options: Any) -> None:
    """List, store or delete the schedules of a store.

    \b
    list [PREFIX]   List the stored and the declared schedules. This is the default.
    put NAME FLOW   Store a schedule, or replace it. FLOW is a name or FILE:FLOW.
                    Without --input, each job gets its scheduled time.
    delete NAME     Delete a stored schedule. Exits with 3 if there is none.
    """
    verb, rest = parse_verb("schedules", _VERBS, words)
    if store_address is None:
        raise click.UsageError("specify --store")
    name = rest[0] if rest else ""  # for `list`, this is the prefix
    schedule = _schedule_of(name, rest[1], options) if verb == "put" else None
    with readable_logs():
        code = run_interruptible(_run(store_address, verb, name, schedule, options))
    click.get_current_context().exit(code)


def _schedule_of(name: str, target: str, options: dict[str, Any]) -> Schedule:
    from holon_actors.durable import Schedule  # noqa: PLC0415  # keeps startup fast
    from holon_actors.durable.client import new_job  # noqa: PLC0415

    if (options["cron"] is None) == (options["every"] is None):
        raise click.UsageError("specify either --cron or --every")
    is_file = target.endswith(".py") or not {":", "/"}.isdisjoint(target)
    flow = flow_to_call(target) if is_file else target
    settings = {option: options[option] for option in _SCHEDULE_OPTIONS}
    input_options = options["sources"], options["max_input"], options["input_format"]
    if options["sources"] and isinstance(flow, str):
        untyped = untyped_input_of(*input_options, as_json=options["as_json"])
        value = untyped.value
        settings["input"] = ExternalInput(NamedInput(value)) if untyped.is_named else value
    elif options["sources"] and not isinstance(flow, str):
        settings["input"] = input_of(flow, *input_options, as_json=options["as_json"])
    schedule = Schedule(flow, name=name, timeout=options["deadline"], **settings)
    # Build one job now, so that invalid input is rejected before a store is created.
    if not isinstance(flow, str):
        new_job(name, b"", flow, schedule._input_at(0, flow))
    return schedule


async def _run(
    address: str, verb: str, name: str, schedule: Schedule | None, options: dict[str, Any]
) -> ExitCode:
    from holon_actors.cli import stored_schedules  # noqa: PLC0415  # keeps startup fast
    from holon_actors.cli.store_client import client_at  # noqa: PLC0415

    timeout_s = options["timeout"]
    as_json = options["as_json"]
    async with client_at(address, timeout_s, create=schedule is not None) as engine:
        if schedule is not None:
            await stored_schedules.put_schedule(engine, timeout_s, schedule, as_json=as_json)
        elif verb == "list":
            page = {"limit": options["limit"], "prefix": name, "after": options["after"]}
            await stored_schedules.list_schedules(engine, timeout_s, as_json=as_json, **page)
        elif not await stored_schedules.delete_schedule(engine, timeout_s, name, as_json=as_json):
            return ExitCode.NOT_FOUND
    return ExitCode.OK
