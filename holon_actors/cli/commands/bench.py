"""`holon bench`: measure this installation against plain Python code."""

from dataclasses import asdict

import click

from holon_actors.cli.bench_measurements import WORKS, Measurement, measure
from holon_actors.cli.deadline import time_limit
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.options.params import debug_option, json_option, timeout_option
from holon_actors.cli.output.logs import readable_logs
from holon_actors.cli.output.progress import progress_bar
from holon_actors.cli.output.reporting import note
from holon_actors.cli.output.table import table_text
from holon_actors.cli.output.terminal_text import json_line

_EPILOG = """
JSON of `bench`: a list of measurements with `name`, `per_second`, `limit_name`, `limit_per_second`,
`ratio`.
"""


@click.command(name="bench", cls=DetailedCommand, epilog=_EPILOG)
@click.option(
    "--quick",
    is_flag=True,
    help="Run a tenth of the workload. Takes seconds, but the results are noisier.",
)
@timeout_option
@json_option
@debug_option
def command(quick: bool, timeout: float | None, as_json: bool) -> None:
    """Benchmark this installation.

    Measures tell, ask, spawn and the engine, each against a plain Python baseline in the same run.
    To compare Holon with other libraries, run `make bench` in its repository.
    """
    with readable_logs():
        measurements = run_interruptible(_run(quick, timeout))
    if as_json:
        click.echo(
            json_line(
                [asdict(measurement) | {"ratio": measurement.ratio} for measurement in measurements]
            )
        )
        return
    click.echo(table_text([_row(measurement) for measurement in measurements]))
    note("results of one run; `make bench` in the repository also measures other libraries")


async def _run(quick: bool, timeout_s: float | None) -> list[Measurement]:
    async with time_limit("the benchmark", timeout_s):
        with progress_bar("bench", len(WORKS)) as bar:
            measurements = []
            for work in WORKS:
                measurements.append(await measure(work, quick=quick))
                bar.advance()
            return measurements


def _row(measurement: Measurement) -> dict[str, str | float]:
    return {
        "benchmark": measurement.name,
        "per second": f"{measurement.per_second:,.0f}",
        "baseline": measurement.limit_name,
        "baseline per second": f"{measurement.limit_per_second:,.0f}",
        "ratio": f"{measurement.ratio:.2f}",
    }
