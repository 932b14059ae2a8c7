"""Names the system that a command without ENDPOINT has found, before the command changes it."""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import replace
from typing import Any, TypeVar

import click

from holon_actors.cli.attach.targets import Words, find_target
from holon_actors.cli.output.reporting import note, printable
from holon_actors.cli.output.writing import json_line

__all__ = ["confirmed", "yes_option"]

F = TypeVar("F", bound=Callable[..., Any])


def yes_option(function: F) -> F:
    """Add `--yes`. Passed on as `yes`."""
    return click.option(
        "--yes",
        is_flag=True,
        help="Skip the confirmation prompt that appears if ENDPOINT is omitted.",
    )(function)


def confirmed(words: Words, order: str, *, yes: bool, as_json: bool) -> Words:
    """Return the words with the endpoint of the system that was found, if they have none.

    The system is named on stderr. On a terminal the user is asked first, unless `yes` is true;
    raises click.Abort if the answer is no. `order` is the command with the actor's path.
    """
    if words.endpoint is not None:
        return words
    found = find_target(None)
    assert found.local is not None
    if as_json:
        click.echo(json_line({"system": found.local.name, "pid": found.local.pid}), err=True)
    elif yes or not (sys.stdin.isatty() and sys.stderr.isatty()):
        note(f"{order} in {found.label}")
    if not yes and sys.stdin.isatty() and sys.stderr.isatty():
        click.confirm(printable(f"{order} in {found.label}?"), abort=True, err=True)
    return replace(words, endpoint=f"unix://{found.local.socket}")
