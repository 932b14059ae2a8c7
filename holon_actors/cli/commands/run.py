"""`holon run`: run a flow on one input or on each item of it, and print its result.

The flow runs on an engine in this process, or with `--on` on a cluster. The items of a generator
are printed as they come, unless the output needs the whole list.
"""

from functools import partial
from typing import Any, get_args

import click

from holon_actors.cli.deadline import load_limit
from holon_actors.cli.each import check_items, run_each, split_outcomes
from holon_actors.cli.errors import FlowFailed, FlowTimedOut
from holon_actors.cli.execution import FinishedRun, RunOptions, make_engine, run_flow
from holon_actors.cli.formats import Format
from holon_actors.cli.input.loading import autouse_resources, load_one
from holon_actors.cli.input.run_input import input_of
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.options import params
from holon_actors.cli.options.cluster import JobTarget, check_each, each_options, elsewhere_options
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.output.logs import readable_logs
from holon_actors.cli.output.pipes import kept_stdout, until_stdout_closes, write_stdout
from holon_actors.cli.output.progress import progress_bar
from holon_actors.cli.output.reporting import note
from holon_actors.cli.output.run_files import RunFiles, run_files_options
from holon_actors.cli.output.terminal_text import json_line
from holon_actors.cli.output.writing import Format as OutputFormat
from holon_actors.cli.output.writing import (
    check_writable,
    data_only_stdout,
    emit,
    render,
    terminal_width,
)
from holon_actors.cli.servers.served_flows import name_as_served
from holon_actors.flows import Flow, as_caller
from holon_actors.flows.signatures.shape import is_generator
from holon_actors.runtime import Span

_LOCAL_ONLY_OPTIONS = frozenset(
    {"cpu", "isolation", "max_concurrency", "memory", "report", "retries", "trace", "trace_file"}
)

_EPILOG = r"""
If the input has a key that matches no field of a dataclass or model, `holon run` ignores the key
and prints a warning to stderr. It keeps the undeclared keys of a `TypedDict` and passes them to the
flow without validation. For those, it warns only if the key looks like a misspelled field. With
--json the warning is `{"unknown_keys": [{"path": "$.quantitty", "meant": "quantity"}]}`.

Bytes in a result are printed as base64. In an --output file, the first character of such a string
is escaped, as in `"\u0061Gk="`. `holon` reads that back as the same bytes, and other programs read
it as the string `aGk=`.

In NAME=VALUE, NAME can also be a field of the flow's only parameter. A number, true or false is
passed as a string if the parameter accepts only strings. An ambiguous value, such as 2024 when a
file has that name, causes a note on stderr.

In CSV, `holon` detects the delimiter (comma, semicolon, tab or `|`), or reads it from a first line
such as `sep=;`. Cells are strings, and the flow's types convert them to numbers and dates: `07`
stays `07` for a `str`. A blank cell that its type rejects becomes `None` if the type allows that,
and otherwise takes the default. If the flow rejects the table (with --keep-going, all its rows), it
is read again as a spreadsheet saves it: with titles, similar column names, and local numbers and
dates.

That second reading goes by the flow's type hints. The header is then the first line with all
required fields, in which letter case, spaces, hyphens and underscores do not matter. A column of
numbers or dates is read in the one spelling that fits all its cells: a decimal comma, grouped
digits, day or month first, or English month names. If two fit, as for a year of two digits, the
file is rejected as ambiguous.

One mistyped cell must not multiply a column by 1,000. So `1.250` becomes 1250 only in a column of
integers, and only if the table's fractions have decimal commas. In a file with semicolons, `1,250`
never becomes 1250. Semicolons without any fraction count as a sign of decimal commas, so `2.000`
and `1.500` alone are 2000 and 1500 for an `int`. `2.000` alone is rejected as ambiguous.

A field that has a `BeforeValidator` gets its cells as they are, because it may expect the file's
own spelling. `holon call`, `holon test` and a submit by name convert no cells, so they need a plain
table.

In YAML, values on which YAML versions disagree, such as `no` and `012`, stay strings, with a note
on stderr.

In TOML, if the object has a single key with a list, such as `[[orders]]`, and the flow rejects the
object, the flow receives the list.

A flow with several parameters receives the list from a CSV or JSON Lines file as its first
argument.

With --each, the input is a JSON list, JSON Lines or the rows of a CSV file. The flow runs on the
items concurrently, and the result is a list in the order of the items. --timeout limits the whole
run, and --retries applies to each item. You cannot combine --each with --partition, --reduce,
--trace or --report. Standard input is a JSON list or JSON Lines, unless you pass --input-format.
The columns of a CSV file are the parameters of the flow, or the fields of its only parameter. A
flow with one parameter of a simple type receives the column of that name. Columns that no parameter
takes are ignored, with a warning.

--each validates all items before it runs any, and stops at the first that fails. --keep-going lists
the failed and the invalid items, numbered from 0. Its JSON error has the type ItemsFailed, `total`,
and `failed` with `index`, `input`, `type`, `message`, and for CSV `place`. On a cluster, a task
that kills its workers or has a result that cannot be serialized still fails the whole job.

The items of a generator are printed as they come, with --json one on each line. If it fails, the
items so far remain, and it is not retried after the first. With --output, --each or --format table,
the result is the list of the items, and a generator that fails has none.

You cannot combine --on with the options for isolation, resource limits, retries and traces.

JSON of `run`: the result itself. With --trace, the node timings go to stderr as `trace`.
"""


@click.command(name="run", cls=DetailedCommand, epilog=_EPILOG)
@params.flow_argument
@params.input_option(
    "Input for the flow: a file, - for stdin, NAME=VALUE for a parameter (repeatable), JSON or "
    "plain text. If omitted, parameters keep their defaults.",
)
@params.input_format_option
@each_options
@click.option(
    "--format",
    "form",
    type=click.Choice(get_args(OutputFormat)),
    default="auto",
    help="Output format. auto prints a list of objects as a table on a terminal, and everything "
    "else as JSON.",
)
@click.option("--output", metavar="FILE", help="Write the result to FILE instead of stdout.")
@click.option("--caller", metavar="NAME", help="Identity that current_call().caller returns.")
@params.plan_options
@click.option("--trace", is_flag=True, help="Print the time spent in each node to stderr.")
@run_files_options
@params.max_input_option("input")
@params.timeout_option
@elsewhere_options
@params.json_option
@params.debug_option
def command(
    target: str,
    sources: tuple[str, ...],
    input_format: Format | None,
    each: bool,
    keep_going: bool,
    form: OutputFormat,
    output: str | None,
    caller: str | None,
    trace: bool,
    report: str | None,
    trace_file: str | None,
    max_input: int,
    timeout: float | None,
    cluster: JobTarget | None,
    as_json: bool,
    **limits: Any,
) -> None:
    """Run a flow and print its result.

    A flow with one parameter receives the input unchanged. For a flow with several parameters, a
    list is unpacked into positional arguments, and an object into keyword arguments.
    """
    _check_options(cluster, click.get_current_context().params)
    check_writable(output)
    files = RunFiles(report, trace_file)
    files.check()

    with load_limit(f"loading {target!r}", timeout):
        flow = load_one(target)
    # This looks for the file again, so it comes before the flow can change the working directory.
    called = name_as_served(flow, target)
    value = input_of(
        flow, sources, max_input, input_format, as_json=as_json, each=each, keep_going=keep_going
    )
    if each and not keep_going:
        check_items(flow, value)
    limits["resources"] = autouse_resources(target)
    plan = RunOptions(trace=trace or report is not None, timeout_s=timeout, **limits)
    if caller is not None:
        click.get_current_context().with_resource(as_caller(caller))

    form = "json" if as_json else form
    prints_items = is_generator(flow) and not each and output is None and form != "table"
    if cluster is None and prints_items:
        running = _print_items(flow, value, plan, files, _ItemPrinter(form, compact=as_json))
    elif cluster is None:
        running = _run(flow, value, plan, files, each=each, keep_going=keep_going)
    else:
        from holon_actors.cli.cluster_client import run_on  # noqa: PLC0415  # only with --on

        running = run_on(cluster, called, value, timeout, each=each, keep_going=keep_going)

    try:
        with data_only_stdout(), readable_logs():
            run = run_interruptible(running)
    except (FlowFailed, FlowTimedOut) as error:
        files.write_report(flow.meta.name, error)
        if trace:
            _show_times(error.spans, as_json)
        raise

    if not prints_items:
        _write_result(flow, run, form, output, compact=as_json, keep_going=keep_going)
    files.write_report(flow.meta.name, run)
    if trace:
        _show_times(run.spans, as_json)
    if not as_json:
        attempts = "" if run.attempts == 1 else f", {run.attempts} attempts"
        note(f"{called.meta.name} finished in {run.duration_s:.3f}s{attempts}")


def _write_result(
    flow: Flow[Any, Any],
    run: FinishedRun,
    form: OutputFormat,
    output: str | None,
    *,
    compact: bool,
    keep_going: bool,
) -> None:
    """Write the result. With `keep_going`, raise `ItemsFailed` afterwards if any item failed."""
    result = run.result
    failed = None
    if keep_going:
        result, failed = split_outcomes(flow.meta.name, result)
    width = None if output else terminal_width()
    keep_bytes = output is not None
    emit(render(result, form, compact=compact, terminal_width=width, keep_bytes=keep_bytes), output)
    if failed is not None:
        raise failed


class _ItemPrinter:
    """Prints the items of a generator. Create it before `data_only_stdout` redirects stdout."""

    def __init__(self, form: OutputFormat, *, compact: bool) -> None:
        self.stdout = click.get_current_context().with_resource(kept_stdout())
        self._render = partial(render, form=form, compact=compact, terminal_width=terminal_width())

    async def show(self, item: Any) -> None:
        await write_stdout(f"{self._render(item)}\n", self.stdout)


async def _print_items(
    flow: Flow[Any, Any], value: Any, plan: RunOptions, files: RunFiles, printer: _ItemPrinter
) -> FinishedRun:
    async with make_engine(plan) as engine, until_stdout_closes(printer.stdout):
        with files.recording(engine):
            return await run_flow(engine, flow, value, plan, printer.show)


async def _run(
    flow: Flow[Any, Any],
    value: Any,
    plan: RunOptions,
    files: RunFiles,
    *,
    each: bool,
    keep_going: bool,
) -> FinishedRun:
    total = len(value) if each else None
    async with make_engine(plan) as engine:
        with files.recording(engine), progress_bar(flow.meta.name, total) as bar:
            if each:
                return await run_each(engine, flow, value, plan, bar, keep_going=keep_going)
            return await run_flow(engine, flow, value, plan)


def _check_options(cluster: JobTarget | None, options: dict[str, Any]) -> None:
    """Reject options that conflict. Raises UsageError."""
    if options["as_json"] and options["form"] == "table":
        raise click.UsageError("--json and --format table are mutually exclusive")
    excluded = {name: options[name] for name in ("partition", "reduce", "trace", "report")}
    check_each(options["each"], options["keep_going"], **excluded)
    if cluster is not None:
        _reject_local_options()


def _reject_local_options() -> None:
    """Reject options that are for runs in this process. Raises UsageError."""
    ctx = click.get_current_context()
    command_line = click.core.ParameterSource.COMMANDLINE
    for option in ctx.command.params:
        if (
            option.name in _LOCAL_ONLY_OPTIONS
            and ctx.get_parameter_source(option.name) is command_line
        ):
            raise click.UsageError(f"{option.opts[0]} and --on are mutually exclusive")


def _show_times(spans: tuple[Span, ...], as_json: bool) -> None:
    """Print the times per node on stderr, as stdout is for the result."""
    if not spans:
        return
    from holon_actors.cli.timing import timing_data, timing_table  # noqa: PLC0415  # keeps startup fast

    text = json_line({"trace": timing_data(spans)}) if as_json else timing_table(spans)
    click.echo(text, err=True)
