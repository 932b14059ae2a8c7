"""What `holon dlq` does on any broker, as users type it."""

from __future__ import annotations

import json
from typing import Any

from click.testing import CliRunner

from holon_actors.cli.main import cli

__all__ = ["dlq", "listed"]


def dlq(verb: str, place: list[str], *args: str) -> Any:
    """Run `holon dlq VERB` with `--json`, and return what it prints."""
    ended = CliRunner().invoke(cli, ["dlq", verb, *args, *place, "--json"], catch_exceptions=False)
    assert ended.exit_code == 0, ended.output
    return json.loads(ended.stdout)


def listed(place: list[str], *args: str) -> list[tuple[str, bool]]:
    """Return the value of each letter, and whether it was given back."""
    return [(letter["value"], letter["replayed"]) for letter in dlq("list", place, *args)]
