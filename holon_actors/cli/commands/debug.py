"""`holon debug`: run a flow node by node."""

import click

from holon_actors.cli.deadline import load_limit
from holon_actors.cli.debugging.live import LiveRun
from holon_actors.cli.debugging.prompt import DebugPrompt
from holon_actors.cli.debugging.stops import RecordedFlow
from holon_actors.cli.errors import InputMissing
from holon_actors.cli.formats import Format
from holon_actors.cli.input.loading import autouse_resources, load_one
from holon_actors.cli.input.run_input import input_of
from holon_actors.cli.options import params
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.output.logs import readable_logs
from holon_actors.cli.servers.served_flows import loaded_entities
from holon_actors.cli.settings import Settings
from holon_actors.cli.streamed_run import with_item_list
from holon_actors.flows import as_caller
from holon_actors.flows.signatures.shape import is_generator
from holon_actors.flows.stages import is_durable
from holon_actors.runtime.workload import without_engine
from holon_actors.viz import Recording
from holon_actors.viz.debugger.job import engine_settings

_EPILOG = """
--timeout limits the time that the flow runs without pausing. The exit codes are those of `holon
run`. Without a terminal, the first command that fails ends the session with its code.

JSON of `debug`: one line per response. A step prints `status`, plus `node`, `path`, `value`,
`reason` and `stack` when paused, `result` when finished, or `error`.
"""


@click.command(name="debug", cls=DetailedCommand, epilog=_EPILOG)
@params.flow_argument
@params.input_option()
@click.option(
    "--isolation",
    type=click.Choice(("loop", "thread")),
    help="Where to run the flow.  [default: its own setting, with a thread for a process]",
)
@click.option("--caller", metavar="NAME", help="Identity that current_call().caller returns.")
@params.input_format_option
@params.max_input_option("input")
@params.timeout_option
@params.json_option
@params.debug_option
@click.pass_context
def command(
    ctx: click.Context,
    /,
    target: str,
    sources: tuple[str, ...],
    isolation: str | None,
    caller: str | None,
    input_format: Format | None,
    max_input: int,
    timeout: float | None,
    as_json: bool,
) -> None:
    """Step through a flow, with breakpoints.

    The flow pauses before its first node. Type `help` at the prompt to list the commands. If stdin
    is not a terminal, commands are read from it, and the flow runs to completion after the last
    one. FILE can also be a recording (a .json file).
    """
    settings = ctx.ensure_object(Settings)
    if target.endswith(".json"):
        ctx.exit(DebugPrompt(_recorded(target), settings).run())
    with load_limit(f"loading {target!r}", timeout):
        flow = load_one(target)
    if isolation is not None:
        flow = flow.with_meta(isolation=isolation)
    if is_generator(flow):
        flow = with_item_list(flow)
    value = input_of(flow, sources, max_input, input_format, as_json=as_json)
    if caller is not None:
        ctx.with_resource(as_caller(caller))
    resources = autouse_resources(target)
    if is_durable(flow):
        surroundings = engine_settings(resources=resources, entities=loaded_entities(target))
    else:
        surroundings = without_engine(resources)
    with readable_logs(), surroundings, LiveRun(flow, value, timeout) as run:
        code = DebugPrompt(run, settings).run()
    ctx.exit(code)


def _recorded(path: str) -> RecordedFlow:
    try:
        return RecordedFlow(Recording.load(path))
    except OSError as error:
        raise InputMissing("recording", path, (error.strerror or str(error)).lower()) from error
