"""`holon consume`: run a flow on a Kafka topic or a Redis stream."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import click

from holon_actors.cli.options.brokers import kafka_settings, place_of, place_options
from holon_actors.cli.options.configuration import option
from holon_actors.cli.options.params import DURATION
from holon_actors.cli.servers.served_flows import flow_to_call
from holon_actors.cli.servers.serving import ServingOptions, serve, serving_options

if TYPE_CHECKING:
    from holon_actors.integrations.consuming.settings import FormatName
    from holon_actors.integrations.kafka import KafkaRunner
    from holon_actors.integrations.redis import RedisStreamConsumer

__all__ = ["command"]


@click.command(name="consume")
@click.argument("target", metavar="FILE[:FLOW]")
@place_options
@click.option("--output", metavar="WHERE", help="Write the results to this topic or stream.")
@click.option(
    "--exactly-once", is_flag=True, help="Commit results of Kafka together with their offsets."
)
@click.option("--dlq", metavar="WHERE", help="The topic or stream for what fails for good.")
@click.option(
    "--max-attempts",
    type=click.IntRange(min=1),
    default=5,
    show_default=True,
    metavar="N",
    help="Then a record that fails is a dead letter.",
)
@click.option(
    "--min-idle",
    type=DURATION,
    default="30s",
    show_default=True,
    metavar="DURATION",
    help="Take over entries of Redis that nobody has worked on for so long.",
)
@option(
    "--concurrency",
    type=click.IntRange(min=1),
    default=10,
    show_default=True,
    metavar="N",
    help="Run the flow on at most N at once.",
)
@click.option(
    "--format",
    "content",
    type=click.Choice(("json", "msgpack", "bytes")),
    default="json",
    show_default=True,
    help="Of inputs and results.",
)
@click.option(
    "--flow-timeout",
    type=DURATION,
    default="30s",
    show_default=True,
    metavar="DURATION",
    help="How long the flow may take for one message.",
)
@serving_options
def command(
    target: str,
    kafka: str | None,
    kafka_client: str | None,
    redis: str | None,
    topic: str | None,
    stream: str | None,
    group: str,
    output: str | None,
    exactly_once: bool,
    dlq: str | None,
    max_attempts: int,
    min_idle: float,
    concurrency: int,
    content: FormatName,
    flow_timeout: float,
    as_json: bool,
    **serving: Any,
) -> None:
    """Run the flow of FILE on a Kafka topic or a Redis stream.

    SIGTERM or Ctrl-C ends it. Leaves with 0 after the records under way are done, and with 1 if
    some had to be given up: another member gets them.
    """
    place = place_of(kafka, redis, topic, stream, group)
    if exactly_once and place.kafka is None:
        raise click.UsageError("--exactly-once is for Kafka")
    flow = flow_to_call(target)
    common: dict[str, Any] = {
        "group": group,
        "flow": flow,
        "dlq": dlq,
        "max_attempts": max_attempts,
        "concurrency": concurrency,
        "output": output,
        "format": content,
        "timeout": flow_timeout,
    }

    def make() -> KafkaRunner | RedisStreamConsumer:
        if place.kafka is not None:
            from holon_actors.integrations.kafka import KafkaRunner  # noqa: PLC0415  # an extra

            guarantee: Any = "exactly-once" if exactly_once else "at-least-once"
            common["client"] = kafka_settings(kafka_client)
            return KafkaRunner(
                bootstrap=place.kafka, topic=place.name, guarantee=guarantee, **common
            )
        from holon_actors.integrations.redis import RedisStreamConsumer  # noqa: PLC0415  # an extra

        assert place.redis is not None
        return RedisStreamConsumer(url=place.redis, stream=place.name, min_idle=min_idle, **common)

    def announce(_: object, health: str | None) -> None:
        if as_json:
            found = {"flow": flow.meta.name, "source": place.name, "group": group}
            click.echo(json.dumps(found | ({} if health is None else {"health": health})))
            return
        click.echo(f"{flow.meta.name} runs on {place.name}, in the group {group}")
        if health is not None:
            click.echo(f"health is told at {health}")

    serve(make, ServingOptions(**serving), announce)
