"""`holon test`: run a flow against a file of test cases."""

from typing import Any

import click

from holon_actors.cli.cases.case import Case, case_entries, parse_cases, read_case_table, select
from holon_actors.cli.cases.outcomes import CaseOutcome, as_data, as_junit, as_lines, counts
from holon_actors.cli.cases.suite import Suite, run_suite
from holon_actors.cli.deadline import load_limit, time_limit
from holon_actors.cli.errors import CaseFileError
from holon_actors.cli.execution import RunOptions
from holon_actors.cli.exits import ExitCode
from holon_actors.cli.formats import Format
from holon_actors.cli.input.documents import read_file
from holon_actors.cli.input.loading import autouse_resources, load_for
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.options import params
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.output.logs import readable_logs
from holon_actors.cli.output.progress import progress_bar
from holon_actors.cli.output.reporting import note
from holon_actors.cli.output.terminal_text import json_line
from holon_actors.cli.output.writing import check_writable, data_only_stdout, write_file

_EPILOG = """
In TOML, name the list `cases`. In CSV, each field is a column, empty cells are omitted, and `input`
and `expected` are JSON or plain text.

With --crashes or `events`, a case runs as a durable job on a store in memory. While the job only
waits, the clock skips to the next timer, so a sleep of 30 days takes no time. The case fails if the
job pauses, or if it waits without a timeout for an event that the case lacks. Events are sent
before the flow starts.

--crashes then runs the case once more for each commit. The engine crashes just before the following
commit, when the steps in flight have had their effects, and a new engine takes over. Your steps
really run each time, so point them at test data. The first run with another outcome fails the case,
with the commit and the step. A crash in a step with `idempotent=False` raises `OutcomeUnknown` in
the flow. The report notes this, and accepts any result or error of that run. The timeout of a case
applies to each run.

JSON of `test`: `passed`, `failed`, `skipped`, and `cases` with `name`, `flow`, `status`,
`duration_s`, `reason`, `differences`, `unknown_keys`. With --crashes, a case also has `crashes`
(their number) and `notes`.
"""


@click.command(name="test", cls=DetailedCommand, epilog=_EPILOG)
@params.flow_argument
@click.option(
    "--test-cases", "cases_file", metavar="FILE", required=True, help="File with the test cases."
)
@click.option(
    "--filter", "pattern", metavar="TEXT", help="Run only the cases whose name contains TEXT."
)
@click.option("--fail-fast", is_flag=True, help="Skip the remaining cases after the first failure.")
@click.option("--junit", metavar="FILE", help="Write a JUnit XML report to FILE.")
@click.option(
    "--case-timeout",
    type=params.DURATION,
    help='Timeout for each case that has no "timeout" of its own (such as "5s").',
)
@click.option(
    "--crashes",
    is_flag=True,
    help="Run each case as a durable job, and repeat it with a crash after each commit.",
)
@params.plan_options
@params.input_format_option
@params.max_input_option("test case file")
@params.timeout_option
@params.json_option
@params.debug_option
@click.pass_context
def command(
    ctx: click.Context,
    /,
    target: str,
    cases_file: str,
    pattern: str | None,
    fail_fast: bool,
    crashes: bool,
    junit: str | None,
    case_timeout: float | None,
    input_format: Format | None,
    max_input: int,
    timeout: float | None,
    as_json: bool,
    **limits: Any,
) -> None:
    """Run a flow against a file of test cases.

    The file (JSON, JSON Lines, CSV, YAML or TOML) is a list of {"name", "input", "expected" or
    "error", "approx"?, "flow"?, "timeout"?, "events"?}. "error" is a type name, a part of the
    message, or true for any error. "approx" is an absolute tolerance, or true for six digits.
    "flow" names another flow of the file. "events" is a list of {"name", "value"}.
    """
    check_writable(junit, "--junit")
    cases = _read_cases(cases_file, input_format, max_input, pattern)
    if limits["retries"] and (crashes or any(case.events for case in cases)):
        raise click.UsageError("--retries does not apply to durable jobs: use flows.retry")
    with load_limit(f"loading {target!r}", timeout):
        flows = load_for(target, [case.flow for case in cases])
    suite = Suite(
        trials=list(zip(flows, cases, strict=True)),
        plan=RunOptions(timeout_s=case_timeout, resources=autouse_resources(target), **limits),
        fail_fast=fail_fast,
        crashes=crashes,
    )

    with data_only_stdout(), readable_logs():
        outcomes = run_interruptible(_run(suite, timeout))

    if junit is not None:
        write_file(junit, as_junit(outcomes, cases_file) + "\n", "--junit")
    if as_json:
        click.echo(json_line(as_data(outcomes)))
    else:
        click.echo("\n".join(as_lines(outcomes)))
        for outcome in outcomes:
            for key in outcome.unknown_keys:
                note(f"warning: {outcome.name}: {key}")
    ctx.exit(ExitCode.FAILED if counts(outcomes)["failed"] else ExitCode.OK)


def _read_cases(path: str, form: Format | None, limit: int, pattern: str | None) -> list[Case]:
    where = f"test cases {path!r}"
    document = read_file(
        path, "test cases", limit, form=form, exact=True, read_table=read_case_table
    )
    for remark in document.notes:
        note(f"note: {remark}")
    cases = parse_cases(case_entries(document, where), where)
    chosen = select(cases, pattern)
    if not chosen:
        raise CaseFileError(where, f"no case has {pattern!r} in its name")
    return chosen


async def _run(suite: Suite, timeout_s: float | None) -> list[CaseOutcome]:
    async with time_limit("the test run", timeout_s):
        with progress_bar("test", len(suite.trials)) as bar:
            return await run_suite(suite, bar.advance)
