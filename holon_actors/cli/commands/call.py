"""`holon call`: call a service through any node of its mesh."""

from contextlib import aclosing
from typing import Any

import click

from holon_actors.cli.attach.options import access_options
from holon_actors.cli.attach.targets import Access
from holon_actors.cli.errors import InputRejected
from holon_actors.cli.formats import Format
from holon_actors.cli.input.run_input import untyped_input_of
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.mesh_client import call_flow, stream_flow
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.options.params import input_format_option, input_option, max_input_option
from holon_actors.cli.output.writing import terminal_width, value_text
from holon_actors.flows.inputs import NO_INPUT
from holon_actors.mesh.messages import CallFlow
from holon_actors.serving import StreamNeeded
from holon_actors.typed_values.json_values import exact_json, is_exact, without_marks

_EPILOG = """
This command does not load your code, so the node matches each NAME=VALUE to a parameter, and an
unknown name fails the call. A bare number, `true` or `false` is never a string. Write `year=2024`
or `'"2024"'` for a `str`. A single value that is valid base64, such as `tag=`, is a string. Write
`tag='""'` for an empty parameter. The rows of a CSV or JSON Lines file are passed as one list, with
empty cells as empty strings. A flow with several parameters unpacks that list.

JSON of `call`: the result itself.
"""


@click.command(name="call", cls=DetailedCommand, epilog=_EPILOG)
@click.argument("service")
@input_option()
@click.option(
    "--on", "endpoint", required=True, metavar="ADDRESS", help="Address of any node in the mesh."
)
@click.option("--version", metavar="VERSION", help="Call this version of the flow.")
@click.option(
    "--key",
    "idempotency_key",
    metavar="KEY",
    help="Idempotency key. Calls with the same key run only once.",
)
@input_format_option
@max_input_option("input")
@access_options
def command(
    service: str,
    sources: tuple[str, ...],
    endpoint: str,
    version: str | None,
    idempotency_key: str | None,
    input_format: Format | None,
    max_input: int,
    access: Access,
    as_json: bool,
) -> None:
    """Call a flow in the mesh and print its result.

    SERVICE is the name of a flow, or NODE/FLOW to call the flow of one service. If the flow is a
    generator, its items are printed as they arrive.
    """
    if idempotency_key == "":
        raise InputRejected("--key", "the key is empty")
    flow_input = untyped_input_of(sources, max_input, input_format, as_json=as_json)
    data = None if flow_input.value is NO_INPUT else flow_input.value
    call = CallFlow(
        1,  # the number of the call; this command makes only one
        service,
        without_marks(data),
        version,
        access.timeout_s,
        idempotency_key,
        route=True,  # the node passes the call on if it does not serve the flow
        # Bytes and numbers with many digits are also sent as JSON text, which keeps them.
        json=exact_json(data) if is_exact(data) else "",
        named=flow_input.is_named,
        no_input=flow_input.value is NO_INPUT,
    )
    width = terminal_width()

    def show(value: Any) -> None:
        click.echo(value_text(value, as_json, width))

    async def show_items() -> None:
        async with aclosing(stream_flow(endpoint, call, access)) as items:
            async for item in items:
                show(item)

    try:
        show(run_interruptible(call_flow(endpoint, call, access)))
    except StreamNeeded:
        # The flow is a generator. It has not started, so calling it again as a stream is safe.
        run_interruptible(show_items())
