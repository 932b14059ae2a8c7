"""`holon ask`: ask an actor of a running system, and print its response."""

import click

from holon_actors.cli.attach.delivery import deliver, message_options, read_message, route_by_store
from holon_actors.cli.attach.options import access_options, hosts_store_option, words_argument
from holon_actors.cli.attach.targets import Access
from holon_actors.cli.formats import Format
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.output.writing import terminal_width, value_text


@click.command(name="ask", cls=DetailedCommand, epilog="JSON of `ask`: the reply itself.")
@words_argument("[ENDPOINT] PATH MESSAGE")
@click.option(
    "--id",
    "ask_id",
    metavar="ID",
    help="Apply the message only once for this ID, and repeat the first reply for a duplicate."
    " PATH must be the key of a stored actor.",
)
@hosts_store_option
@message_options
@access_options
def command(
    words: tuple[str, ...],
    access: Access,
    ask_id: str | None,
    store_address: str | None,
    input_format: Format | None,
    max_input: int,
    as_json: bool,
) -> None:
    """Send a message to an actor and print the reply.

    MESSAGE is JSON, @FILE to read a file (JSON, JSON Lines, CSV, YAML or TOML), or - to read stdin.
    {"type": "Balance"} is sent as a Balance message. A value without a type is sent unchanged.
    A string needs its quotes: '"tea"'.

    PATH may be /keyed/NAME/KEY, on any member of the cluster. All text after NAME/ is the key, with
    its spaces and slashes. A key that is escaped as in its address (a=2Fb for a/b) works too.
    If a path can be read both ways (year=2027), give the whole address, holon://cluster/keyed/...
    The key of a stored actor needs no ENDPOINT if you pass --store.
    """
    message = route_by_store(read_message(words, input_format, max_input), store_address, access)
    answer = deliver(message, access, ask=True, ask_id=ask_id)
    click.echo(value_text(answer, as_json, terminal_width()))
