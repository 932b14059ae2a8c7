"""The flags that all commands share, known before the command itself starts.

The settings are click's context object, so that errors are reported as the user wants, even errors
in the rest of the command line.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from holon_actors.cli.input.tables import InputTable


@dataclass(slots=True)
class Settings:
    """Flags of every command, set by eager options while the command line is parsed."""

    debug: bool = False
    json: bool = False
    json_log: bool = False  # a server with `--log-format json`
    # For a server: until when threads may delay its exit, by `time.monotonic`.
    exit_deadline: float | None = None
    # The CSV file of `--input`, in which the report of an error looks up the line.
    input_table: InputTable | None = None
