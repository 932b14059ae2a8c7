"""`holon consume`: run a flow on a Kafka topic or a Redis stream."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import click
from click.core import ParameterSource

from holon_actors.cli.input.loading import autouse_resources, load_callable, names_flow
from holon_actors.cli.options.brokers import consumer_options, source_of, source_options
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.options.configuration import option
from holon_actors.cli.options.dashboard import dashboard_of, dashboard_options
from holon_actors.cli.options.durable import engine_options, settings_of
from holon_actors.cli.options.params import duration_option
from holon_actors.cli.servers.interface import Announcement
from holon_actors.cli.servers.served_flows import flow_to_call
from holon_actors.cli.servers.serving import ServingOptions, serve, serving_options


@click.command(
    name="consume",
    cls=DetailedCommand,
    epilog="JSON of `consume`: once it has started, `flow`, `source`, `group`.",
)
@click.argument("target", metavar="FILE[:FLOW]")
@source_options
@click.option("--output", metavar="WHERE", help="Topic or stream to write the results to.")
@click.option(
    "--dlq", metavar="WHERE", help="Dead-letter topic or stream for messages that keep failing."
)
@click.option(
    "--max-attempts",
    type=click.IntRange(min=1),
    default=5,
    show_default=True,
    metavar="N",
    help="Number of attempts before a message is dead-lettered.",
)
@option(
    "--concurrency",
    type=click.IntRange(min=1),
    default=10,
    show_default=True,
    metavar="N",
    help="Maximum number of messages processed concurrently.",
)
@click.option(
    "--format",
    "content",
    type=click.Choice(("json", "msgpack", "bytes", "fields")),
    default="json",
    show_default=True,
    help="Serialization format of inputs and results. `fields` reads a Redis entry's fields.",
)
@click.option("--decode", metavar="FUNCTION", help="Function that turns bytes into the input.")
@click.option("--encode", metavar="FUNCTION", help="Function that turns a result into bytes.")
@click.option("--split", is_flag=True, help="Write each item of the flow's list as one message.")
@duration_option("--flow-timeout", "30s", "Timeout for processing one message.")
@consumer_options
@engine_options
@dashboard_options()
@serving_options
def command(
    target: str,
    output: str | None,
    dlq: str | None,
    max_attempts: int,
    concurrency: int,
    content: str,
    flow_timeout: float,
    **options: Any,
) -> None:
    """Run a flow on each message of a Kafka topic or Redis stream.

    Runs until SIGTERM or Ctrl-C. Exits with 0 once the messages in flight are processed, or with 1
    if some had to be cancelled. Those are redelivered to another member of the group. By default
    the messages in flight get --flow-timeout plus 5 seconds, and at least 30 seconds.

    A FUNCTION is a name in FILE, or MODULE:NAME.
    """
    source = source_of(options)
    settings = settings_of(options)
    dashboard = dashboard_of(options)
    options["dashboard"] = None if dashboard is None else dashboard.with_store(settings)
    _check_requirements({**options, "output": output, "dlq": dlq})
    if click.get_current_context().get_parameter_source("drain_timeout") is ParameterSource.DEFAULT:
        options["drain_timeout"] = _drain_s(options["drain_timeout"], flow_timeout)
    flow = flow_to_call(target)
    options["output_key"] = _function(target, options["output_key"])
    consumer_settings: dict[str, Any] = {
        "flow": flow,
        "dlq": dlq,
        "max_attempts": max_attempts,
        "concurrency": concurrency,
        "output": output,
        "format": content,
        "decode": _function(target, options["decode"]),
        "encode": _function(target, options["encode"]),
        "split": options["split"],
        "timeout": flow_timeout,
    }
    resources = autouse_resources(target)
    if resources:
        from holon_actors.runtime import Engine  # noqa: PLC0415  # keeps startup fast

        consumer_settings["engine"] = Engine(
            max_concurrency=concurrency, queue_size=2 * concurrency, resources=resources
        )
    if settings is not None:
        from holon_actors.cli.servers.durable_file import DurableFile  # noqa: PLC0415  # keeps startup fast

        flows = DurableFile.of(target, []).flows
        consumer_settings["store"] = DurableFile(flows, [], []).engine(**settings)
    announcement = Announcement(
        f"{flow.meta.name} is consuming {source.name} in group {source.group}",
        {"flow": flow.meta.name, "source": source.name, "group": source.group},
    )
    serve(
        lambda: source.broker.consumer(source, consumer_settings),
        replace(ServingOptions.of(options), server_logs_cut_off=True),
        lambda _consumer: announcement,
    )


def _check_requirements(options: dict[str, Any]) -> None:
    """Raise `UsageError` for an option about a topic or stream that is not given."""
    requirements = dict.fromkeys(("output_maxlen", "encode", "split", "output_key"), "output")
    requirements["dlq_maxlen"] = "dlq"
    for name, required in requirements.items():
        if options[name] and options[required] is None:
            raise click.UsageError(f"--{name.replace('_', '-')} requires --{required}")


def _function(target: str, name: str | None) -> Callable[..., Any] | None:
    """Return the function `MODULE:NAME`, or the one with this name in the file of `target`."""
    if name is None:
        return None
    if ":" in name:
        return load_callable(name)
    file = target.rpartition(":")[0] if names_flow(target) else target.removesuffix(":")
    return load_callable(f"{file}:{name}")


def _drain_s(default_s: float, flow_timeout: float) -> float:
    """Return a drain timeout that is long enough for a message whose flow has only just started
    when the shutdown begins.
    """
    from holon_actors.integrations.consuming import settings  # noqa: PLC0415  # keeps startup fast

    return max(default_s, min(flow_timeout + settings.WRITE_S, settings.GRACE_MAX_S))
