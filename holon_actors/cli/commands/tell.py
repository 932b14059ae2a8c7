"""`holon tell`: send a message to an actor of a running system."""

from dataclasses import replace

import click

from holon_actors.cli.attach.delivery import deliver, message_options, read_message, route_by_store
from holon_actors.cli.attach.options import access_options, hosts_store_option, words_argument
from holon_actors.cli.attach.session import confirmed, yes_option
from holon_actors.cli.attach.targets import Access
from holon_actors.cli.formats import Format
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.output.terminal_text import json_line


@click.command(name="tell", cls=DetailedCommand, epilog="JSON of `tell`: `told`, with the path.")
@words_argument("[ENDPOINT] PATH MESSAGE")
@yes_option
@hosts_store_option
@message_options
@access_options
def command(
    words: tuple[str, ...],
    access: Access,
    yes: bool,
    store_address: str | None,
    input_format: Format | None,
    max_input: int,
    as_json: bool,
) -> None:
    """Send a message to an actor.

    MESSAGE is JSON, @FILE to read a file (JSON, JSON Lines, CSV, YAML or TOML), or - to read stdin.
    {"type": "Deposit", "amount": 5} is sent as a Deposit message. A value without a type is sent
    unchanged. A string needs its quotes: '"tea"'.

    PATH may be /keyed/NAME/KEY, on any member of the cluster. All text after NAME/ is the key, with
    its spaces and slashes. A key that is escaped as in its address (a=2Fb for a/b) works too.
    If a path can be read both ways (year=2027), give the whole address, holon://cluster/keyed/...
    The key of a stored actor needs no ENDPOINT if you pass --store.

    The command waits only if a bounded mailbox is full, or a key has no host. If you omit ENDPOINT,
    it prints the system that it found to stderr, and asks for confirmation on a terminal.
    """
    message = route_by_store(read_message(words, input_format, max_input), store_address, access)
    # Without an endpoint, this finds the only local system, and may ask the user to confirm it.
    with_endpoint = confirmed(message.words, f"tell {message.path}", yes=yes, as_json=as_json)
    deliver(replace(message, words=with_endpoint), access, ask=False)
    if as_json:
        click.echo(json_line({"told": message.path}))
