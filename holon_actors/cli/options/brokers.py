"""The options that name a Kafka topic or a Redis stream, for `holon consume` and `holon dlq`."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, TypeVar

import click

from holon_actors.cli.errors import InputRejected
from holon_actors.cli.options.configuration import option, strongest

__all__ = ["Place", "kafka_settings", "place_of", "place_options"]

F = TypeVar("F", bound=Callable[..., Any])

_SETTINGS_MAX = 1_000_000  # bytes


@dataclass(frozen=True, slots=True)
class Place:
    """A topic or a stream, and a group that reads it."""

    kafka: str | None
    redis: str | None
    name: str
    group: str


def place_options(function: F) -> F:
    """Add `--kafka`, `--kafka-client`, `--redis`, `--topic`, `--stream` and `--group`."""
    options: tuple[Callable[[F], F], ...] = (
        option("--kafka", metavar="HOST:PORT", help="A broker. With --topic."),
        option(
            "--kafka-client",
            metavar="FILE",
            help="Settings of aiokafka, such as a login, as TOML, JSON or YAML.",
        ),
        option("--redis", metavar="URL", help="A server. With --stream."),
        click.option("--topic", metavar="TOPIC", help="The topic whose records the flow gets."),
        click.option("--stream", metavar="STREAM", help="The stream whose entries the flow gets."),
        click.option(
            "--group", required=True, metavar="GROUP", help="Members of a group share the work."
        ),
    )
    for add in reversed(options):
        function = add(function)
    return function


def place_of(
    kafka: str | None, redis: str | None, topic: str | None, stream: str | None, group: str
) -> Place:
    """Return the place that the options name. Both servers may be in the environment: `--topic` or
    `--stream` says which one is meant. Raises `UsageError`.
    """
    given = strongest(click.get_current_context(), "kafka", "redis")
    if topic is not None and stream is None and kafka is not None and given != ["redis"]:
        return Place(kafka, None, topic, group)
    if stream is not None and topic is None and redis is not None and given != ["kafka"]:
        return Place(None, redis, stream, group)
    raise click.UsageError("either --kafka and --topic, or --redis and --stream")


def kafka_settings(path: str | None) -> dict[str, Any] | None:
    """Return the settings in the file of `--kafka-client`. Raises the errors of `read_file`."""
    if path is None:
        return None
    from holon_actors.cli.input.documents import read_file  # noqa: PLC0415  # rarely needed

    settings = read_file(path, "--kafka-client", _SETTINGS_MAX).value
    if not isinstance(settings, dict):
        raise InputRejected(f"--kafka-client {path!r}", "expected settings by their names")
    return settings
