"""The input of a flow from the command line, with notes on how it was read."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import click

from holon_actors.cli.formats import Format
from holon_actors.cli.input.arguments import FlowInput
from holon_actors.cli.input.items import read_items
from holon_actors.cli.input.loading import input_when_none_given
from holon_actors.cli.input.named_values import UntypedInput, read_untyped, read_values
from holon_actors.cli.output.reporting import note
from holon_actors.cli.output.writing import json_line
from holon_actors.flows import Flow
from holon_actors.flows.json_input import UnknownKey

__all__ = ["input_of", "untyped_input_of"]


def input_of(
    flow: Flow[Any, Any],
    sources: Sequence[str],
    max_input: int,
    input_format: Format | None,
    *,
    as_json: bool,
    each: bool = False,
) -> Any:
    """Return the input that the values of `--input` make. Without any, parameters keep their
    defaults. With `each`, it is a list of inputs.

    Raises InputMissing and InputRejected.
    """
    if each:
        fitted, notes = read_items(flow, sources, max_input, input_format)
    elif sources:
        fitted, notes = read_values(FlowInput(flow, max_input, input_format), sources)
    else:
        return input_when_none_given(flow)
    _show_notes(notes, as_json)
    _warn(fitted.unknown_keys, as_json)
    return fitted.value


def untyped_input_of(
    sources: Sequence[str], max_input: int, input_format: Format | None, *, as_json: bool
) -> UntypedInput:
    """Like `input_of`, for a flow of which only the name is known."""
    given, notes = read_untyped(sources, max_input, input_format)
    _show_notes(notes, as_json)
    return given


def _show_notes(notes: tuple[str, ...], as_json: bool) -> None:
    """Tell on stderr how unclear parts of the input were read."""
    if notes and as_json:
        click.echo(json_line({"notes": notes}), err=True)
    elif notes:
        for each in notes:
            note(f"note: {each}")


def _warn(unknown: tuple[UnknownKey, ...], as_json: bool) -> None:
    """Name the keys of the input that no field takes, on stderr."""
    if unknown and as_json:
        keys = [{"path": key.path, "meant": key.meant} for key in unknown]
        click.echo(json_line({"unknown_keys": keys}), err=True)
    elif unknown:
        for key in unknown:
            note(f"warning: {key}")
