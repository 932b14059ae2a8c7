"""The files that `holon run` writes about a run: a report, and a trace for Perfetto."""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from holon_actors.cli.errors import FlowFailed, FlowTimedOut
from holon_actors.cli.execution import FinishedRun
from holon_actors.cli.output.writing import check_writable, write_file
from holon_actors.runtime import Engine

FORMATS = (".html", ".json", ".txt")


def run_files_options[F: Callable[..., Any]](function: F) -> F:
    """Add `--report` and `--trace-file`."""
    report = click.option(
        "--report",
        metavar="FILE",
        help="Write a run report with timings and plots to FILE (.html, .json or .txt).",
    )
    trace_file = click.option(
        "--trace-file",
        metavar="FILE",
        help="Write the trace to FILE, for https://ui.perfetto.dev or chrome://tracing.",
    )
    return report(trace_file(function))


@dataclass(frozen=True)
class RunFiles:
    """The names of the files, or None."""

    report: str | None
    trace: str | None

    def check(self) -> None:
        """Check the names before the work starts. Raises UsageError and `OutputRejected`."""
        if self.report is not None and Path(self.report).suffix not in FORMATS:
            raise click.UsageError("--report: the file name must end in .html, .json or .txt")
        check_writable(self.report, "--report")
        check_writable(self.trace, "--trace-file")

    def recording(self, engine: Engine) -> AbstractContextManager[Any]:
        """Return what has to be open during the run, and writes the trace at its end."""
        if self.trace is None:
            return nullcontext()
        from holon_actors.viz import TraceRecorder  # noqa: PLC0415  # keeps startup fast

        return TraceRecorder(engine.system, sample=1.0, file=self.trace)

    def write_report(self, flow: str, run: FinishedRun | FlowFailed | FlowTimedOut) -> None:
        """Write the report of a run, if it is wanted. Raises `OutputRejected`."""
        if self.report is None:
            return
        from holon_actors.viz import RunReport  # noqa: PLC0415  # keeps startup fast

        error = "" if isinstance(run, FinishedRun) else str(run)
        if isinstance(run, FlowFailed):
            error = f"{type(run.error).__name__}: {run.error}"
        report = RunReport(
            flow=flow,
            duration=max((span.start + span.duration for span in run.spans), default=0.0),
            attempts=max((span.attempt for span in run.spans), default=1),
            error=error,
            spans=run.spans,
        )
        write_file(self.report, report.formatted(Path(self.report).suffix), "--report")
