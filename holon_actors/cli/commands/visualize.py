"""`holon visualize`: draw a flow or a part of a running system, as text or as a picture."""

from collections.abc import Callable
from pathlib import Path
from typing import Any, get_args

import click

from holon_actors.cli.attach.options import access_of, node_options
from holon_actors.cli.attach.targets import Access
from holon_actors.cli.input.loading import load_one
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.options.params import flow_argument, input_option
from holon_actors.cli.output.reporting import note
from holon_actors.cli.output.writing import check_writable, emit
from holon_actors.flows import as_caller
from holon_actors.viz.graph import Format, render, visualize

Words = tuple[str, ...]

_FORMATS_BY_EXTENSION: dict[str, Format] = {
    ".dot": "dot",
    ".gv": "dot",
    ".json": "json",
    ".md": "markdown",
    ".mmd": "mermaid",
    ".svg": "svg",
}
_PICTURE_EXTENSIONS = (".png", ".jpg", ".jpeg", ".pdf")

_EPILOG = """
JSON of `visualize`: `nodes` and `edges`; with --input also `times` with `path`, `label`, `depth`,
`calls`, `failed`, `total_s`, `own_s`. With --actors, --mesh and --raft the output of `ps`, `mesh`
and `raft status`.
"""


@click.command(name="visualize", cls=DetailedCommand, epilog=_EPILOG)
@flow_argument
@click.option(
    "--format",
    "form",
    type=click.Choice(get_args(Format)),
    help="Output format. svg requires Graphviz. markdown is mermaid in a code block. Mermaid draws "
    "at most 500 arrows and 50,000 characters, so use svg for a large mesh, or for names that "
    "Mermaid 11 and 12 misread, such as fa:fa-user.  [default: dot]",
)
@click.option("--output", metavar="FILE", help="Write to FILE instead of stdout.")
@input_option(
    "Run the flow on this input, as `holon run` does, and show the time spent in each node.",
)
@click.option("--caller", metavar="NAME", help="Identity that current_call().caller returns.")
@click.option(
    "--actors", "part", flag_value="actors", help="Draw the supervision tree of a running system."
)
@click.option("--mesh", "part", flag_value="mesh", help="Draw the mesh as one node sees it.")
@click.option("--raft", "part", flag_value="raft", help="Draw the Raft group of a member.")
@click.option(
    "--group", metavar="GROUP", help="Raft group to draw, if there are several. Requires --raft."
)
@node_options
def command(
    target: str,
    form: Format | None,
    output: str | None,
    sources: Words,
    caller: str | None,
    part: str | None,
    group: str | None,
    timeout: float | None,
    key: str | None,
    authorized: str | None,
    insecure: bool,
    as_json: bool,
) -> None:
    """Draw a flow's graph as DOT, Mermaid, Markdown, JSON or SVG.

    Imports the file, but runs the flow only if you pass --input. With --actors, --mesh or --raft,
    pass the ENDPOINT of a running system instead of a file.
    """
    if as_json and form not in (None, "json"):
        raise click.UsageError(f"--json and --format {form} are mutually exclusive")
    if part is not None and sources:
        raise click.UsageError(f"--{part} and --input are mutually exclusive")
    if group is not None and part != "raft":
        raise click.UsageError("--group requires --raft")
    if caller is not None:
        if not sources:
            raise click.UsageError("--caller requires --input")
        click.get_current_context().with_resource(as_caller(caller))
    check_writable(output)
    chosen: Format = form or "dot"
    if as_json:
        chosen = "json"
    if output is not None and not as_json:
        _note_other_format(output, chosen)
    if part is None:
        emit(_flow(target, sources, chosen, timeout, as_json), output)
        return
    from holon_actors.cli.output import system_diagrams as system_pictures  # noqa: PLC0415  # loads the mesh and Raft

    parts: dict[str, Callable[[Words, Access], tuple[Any, Any]]] = {
        "actors": system_pictures.actors,
        "mesh": system_pictures.mesh,
        "raft": system_pictures.raft,
    }
    access = access_of(timeout, key, authorized, insecure)
    words = (target,) if group is None else (target, group)
    drawing, data = parts[part](words, access)
    emit(render(drawing, data, chosen), output)


def _note_other_format(output: str, chosen: Format) -> None:
    """Point out that a file's extension stands for another format. It does not choose the format,
    because scripts may rely on what they get.
    """
    extension = Path(output).suffix.lower()
    expected = _FORMATS_BY_EXTENSION.get(extension, chosen)
    if expected != chosen:
        note(f"note: {output!r} gets the format {chosen}; for {expected}, pass --format {expected}")
    elif extension in _PICTURE_EXTENSIONS:
        note(f"note: {output!r} gets the format {chosen}; for a picture, use --format svg and .svg")


def _flow(target: str, sources: Words, form: Format, timeout_s: float | None, as_json: bool) -> str:
    flow = load_one(target)
    if not sources:
        return visualize(flow, form)
    from holon_actors.cli.traced_run import spans_of  # noqa: PLC0415  # loads the engine

    return visualize(flow, form, trace=spans_of(target, flow, sources, timeout_s, as_json))
