"""`holon keygen`: make a node's keys for encrypted links."""

import shlex
import socket

import click
from holon_transports.keys import KeyPairFiles, write_key_pair

from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.options.params import debug_option, json_option
from holon_actors.cli.output.reporting import note
from holon_actors.cli.output.terminal_text import json_line


@click.command(
    name="keygen",
    cls=DetailedCommand,
    epilog="JSON of `keygen`: `name`, `public_key`, `public_path`, `secret_path`.",
)
@click.argument("folder", metavar="DIR")
@click.option("--name", help="Name of the system that will use the keys.  [default: the host name]")
@json_option
@debug_option
def command(folder: str, name: str | None, as_json: bool) -> None:
    """Generate a key pair for encrypted connections.

    Writes two files to DIR. Copy NAME.key, the public key, to the --authorized directory of each
    peer. Keep NAME.key_secret on the node, readable only by its user. Existing files are never
    overwritten.
    """
    files = write_key_pair(folder, name or socket.gethostname().partition(".")[0])
    if as_json:
        click.echo(json_line(_facts(files)))
        return
    click.echo(f"{files.public_path}")
    click.echo(f"{files.secret_path}")
    if name is None:
        note(f"The keys are for {files.name!r}, the host name. Use --name to choose another name.")
    click.echo(
        f"Copy {shlex.quote(str(files.public_path))} to the peers. Keep the other file secret.",
        err=True,
    )


def _facts(files: KeyPairFiles) -> dict[str, str]:
    return {
        "name": files.name,
        "public_key": files.public_key,
        "public_path": str(files.public_path),
        "secret_path": str(files.secret_path),
    }
