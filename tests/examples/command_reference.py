"""Makes `docs/reference/commands.md` from the help texts of the commands.

The page has to be the same with every version of click, so it does not use click's formatting.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable, Iterator

import click

from holon_actors.cli.command_list import TOPICS
from holon_actors.cli.main import cli

__all__ = ["COMMON", "commands", "page"]

COMMON = {"--json", "--debug", "--help"}
INTRODUCTION = """# Commands

This page has the help of each `holon` command. All of them also accept `--json`, `--debug` and
`--help`. [Command line](../command-line.md) has the exit codes and the syntax of values.
"""


def page(wrapped: Callable[[str], str]) -> Iterator[str]:
    """Yield the paragraphs of the page. `wrapped` breaks one into lines."""
    yield INTRODUCTION
    yield "\n".join(
        wrapped(f"- {topic}: " + ", ".join(f"[`{name}`](#holon-{name})" for name in names))
        for topic, names in TOPICS.items()
    )
    for topic, names in TOPICS.items():
        yield f"## {topic}"
        for name, command in (each for top in names for each in commands(top)):
            yield f"### holon {name}"
            yield f"```text\nholon {name} {_usage(command)}\n```"
            yield from _paragraphs(command.help, wrapped)
            yield _table(command)
            yield from _paragraphs(command.epilog, wrapped)


def commands(name: str) -> Iterator[tuple[str, click.Command]]:
    """Yield a command and its subcommands, with their full names."""
    command = cli.get_command(click.Context(cli), name)
    assert command is not None
    yield name, command
    for inner, each in getattr(command, "commands", {}).items():
        yield f"{name} {inner}", each


def _usage(command: click.Command) -> str:
    if isinstance(command, click.Group):
        return "COMMAND"
    arguments = [each for each in command.params if isinstance(each, click.Argument)]
    return " ".join(["[OPTIONS]", *(each.metavar or str(each.name).upper() for each in arguments)])


def _paragraphs(text: str | None, wrapped: Callable[[str], str]) -> Iterator[str]:
    for paragraph in inspect.cleandoc(text or "").split("\n\n"):
        if paragraph.startswith("\b"):  # click keeps the lines of such a paragraph
            yield f"```text{paragraph[1:]}\n```"
        else:
            yield wrapped(_markdown(paragraph))


def _table(command: click.Command) -> str:
    rows = [
        f"| {_flags(each)} | {_description(each)} |"
        for each in command.params
        if isinstance(each, click.Option) and not each.hidden and COMMON.isdisjoint(each.opts)
    ]
    return "\n".join(["| Option | Description |", "|---|---|", *rows]) if rows else ""


def _flags(option: click.Option) -> str:
    flags = ", ".join(f"`{flag}`" for flag in (*option.opts, *option.secondary_opts))
    if option.is_flag or isinstance(option.type, click.Choice):
        return flags
    return f"{flags} {(option.metavar or option.type.name.upper()).replace('|', ' or ')}"


def _description(option: click.Option) -> str:
    parts = [_markdown(re.sub(r"\[default(.*?)\]", r"Default\1.", option.help or ""))]
    if isinstance(option.type, click.Choice):
        parts.append(f"One of {', '.join(f'`{each}`' for each in option.type.choices)}.")
    default = option.show_default if isinstance(option.show_default, str) else option.default
    if option.show_default and isinstance(default, str | int | float):
        parts.append(f"Default: {default}.")
    if option.required:
        parts.append("Required.")
    if option.envvar:
        parts.append(f"Variable: `{option.envvar}`.")
    return " ".join(parts)


def _markdown(text: str) -> str:
    """Join the lines of a help text, and show the options in it as code."""
    line = " ".join(text.split())
    return re.sub(r"(`[^`]*`)|--[a-z][a-z-]*", lambda found: found[1] or f"`{found[0]}`", line)
