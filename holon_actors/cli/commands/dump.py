"""`holon dump`: write one file for a bug report. `attach/dumping.py` collects it."""

import gzip
import json

import click

from holon_actors.cli.attach.dumping import Dump, gather
from holon_actors.cli.attach.errors import Declined
from holon_actors.cli.attach.options import access_options, words_argument
from holon_actors.cli.attach.session import run_attached
from holon_actors.cli.attach.targets import Access, split_words
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.output.reporting import note
from holon_actors.cli.output.terminal_text import json_line
from holon_actors.cli.output.writing import check_writable, write_file


@click.command(
    name="dump", cls=DetailedCommand, epilog="JSON of `dump`: `file`, `nodes`, `missing`."
)
@words_argument("[ENDPOINT] FILE")
@click.option("--alone", is_flag=True, help="Dump only this node, not the other cluster members.")
@access_options
def command(words: tuple[str, ...], alone: bool, access: Access, as_json: bool) -> None:
    """Write a diagnostic file for a bug report.

    The file is JSON, with versions, settings, actors, the stacks of all tasks and threads, recent
    events, links and cluster members. It is compressed if FILE ends in .gz. Use - for stdout.

    Keys, environment variables and message contents are omitted, but exception messages are
    included. Review the file before you share it.

    If a part is missing, the file is still written, and the exit code is 1.
    """
    endpoint, file = _words(words)
    if file != "-":
        check_writable(file, "FILE")
    endpoint_words = () if endpoint is None else (endpoint,)
    parsed = split_words(endpoint_words, path=False)
    dump = run_attached(parsed, access, lambda system: gather(system, access, cluster=not alone))
    for gap in dump.missing:
        note(f"{gap['node']} did not return {gap['what']} ({gap['after_s']:g}s): {gap['reason']}")
    _write(dump, file)
    if as_json and file != "-":
        click.echo(json_line({"file": file, "nodes": len(dump.nodes), "missing": dump.missing}))
    elif file != "-":
        note(f"wrote {file}: {len(dump.nodes)} nodes, {len(dump.missing)} responses missing")
    if dump.missing:
        raise Declined("failed", "", "the dump is incomplete")


def _words(words: tuple[str, ...]) -> tuple[str | None, str]:
    """Return the endpoint, if there is one, and the file, which is always the last word."""
    if not words:
        raise click.UsageError("missing FILE to write")
    if len(words) > 2:
        raise click.UsageError(f"unexpected argument {words[2]!r}")
    if len(words) == 1 and "://" in words[0]:
        raise click.UsageError("missing FILE to write after the endpoint")
    endpoint = words[0] if len(words) == 2 else None
    return endpoint, words[-1]


def _write(dump: Dump, file: str) -> None:
    text = json.dumps(dump.document(), ensure_ascii=False, indent=1)
    if file == "-":
        click.echo(text)
    elif file.endswith(".gz"):
        write_file(file, gzip.compress(text.encode("utf-8", "surrogatepass")), "FILE")
    else:
        write_file(file, text + "\n", "FILE")
