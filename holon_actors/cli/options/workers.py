"""The options of `holon worker` and `holon coordinator`.

`holon cluster up` has most of them too, but must not read them from the environment. So each
function here takes the decorator that declares an option as its argument `option`.
"""

from collections.abc import Callable
from typing import Any

import click

from holon_actors.cli.options.params import DURATION
from holon_actors.flows import ISOLATIONS


def worker_options[F: Callable[..., Any]](
    option: Callable[..., Callable[[F], F]],
) -> Callable[[F], F]:
    """Add `--label`, passed on as `labels`, `--isolation` and `--max-tasks`."""
    label: Callable[[F], F] = label_option(option, "flows")
    isolation = option(
        "--isolation",
        type=click.Choice(ISOLATIONS),
        help="Where to run flows that set no isolation. With process, one worker uses all cores."
        "  [default: auto; process with --max-tasks]",
    )
    max_tasks = option(
        "--max-tasks",
        type=click.IntRange(min=1),
        metavar="N",
        help="Replace a process after it has run N tasks, to free what they leak.",
    )
    return lambda function: label(isolation(max_tasks(function)))


def label_option[F: Callable[..., Any]](
    option: Callable[..., Callable[[F], F]], required_by: str
) -> Callable[[F], F]:
    """Add `--label`, passed on as `labels`."""
    text = f"A label that {required_by} can require, such as gpu (repeatable, or comma-separated)."
    return option("--label", "labels", multiple=True, callback=_labels, metavar="LABEL", help=text)


def _labels(_context: click.Context, _option: click.Parameter, values: Any) -> tuple[str, ...]:
    labels: list[str] = []
    for value in values:
        labels += [label.strip() for label in value.strip(",").split(",")]
    for label in labels:
        if label.split() != [label]:
            raise click.BadParameter(f"{label!r} is not a label: use one word, such as gpu")
    return tuple(labels)


def wait_for_workers_option[F: Callable[..., Any]](
    option: Callable[..., Callable[[F], F]],
) -> Callable[[F], F]:
    """Add `--wait-for-workers`."""
    return option(
        "--wait-for-workers",
        type=DURATION,
        help="Time that a job waits for a worker that can run it, before it fails.",
    )


uvloop_option = click.option(
    "--no-uvloop", is_flag=True, help="Do not use uvloop, even if it is installed."
)
