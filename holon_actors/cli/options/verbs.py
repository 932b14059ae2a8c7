"""Checks the words and options of commands with verbs, such as `holon jobs VERB ARGUMENTS`.

Such a command is one click command that declares the options of all its verbs. A `Verb` says which
words and options belong to it, and `parse_verb` rejects the rest.

The verb with the empty name is the command without any verb.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import click

from holon_actors.cli.options.durable import reject


@dataclass(frozen=True)
class Verb:
    """What may follow a verb."""

    words: str = ""  # as in the help, such as "TYPE [PREFIX]" or "[ID...]"
    options: tuple[str, ...] = ()  # its options, apart from those that all verbs take
    hint: str = ""  # for the error about a wrong number of words


def parse_verb(
    command: str, verbs: Mapping[str, Verb], words: Sequence[str]
) -> tuple[str, list[str]]:
    """Return the verb, by default the first of `verbs`, and the words after it. Raises UsageError
    for words or options that it does not take. No error repeats a word, as one may have a password.
    """
    name, *rest = words or (next(iter(verbs)),)
    if name not in verbs or (rest and not name):
        *leading, last = filter(None, verbs)
        raise click.UsageError(f"unknown verb: expected one of {', '.join(leading)} or {last}")
    verb = verbs[name]
    # Check the options that belong only to other verbs. `reject` raises if the user gave one.
    for any_verb in verbs.values():
        for option in any_verb.options:
            if option not in verb.options:
                reject([option], f"is an option of {_verbs_with(option, command, verbs)}")

    placeholders = verb.words.split()
    required = [word for word in placeholders if not word.startswith("[")]
    is_too_many = len(rest) > len(placeholders) and "..." not in verb.words
    if is_too_many or len(rest) < len(required):
        hint = f": {verb.hint}" if verb.hint else ""
        raise click.UsageError(f"expected {name} {verb.words or 'without arguments'}{hint}")
    return name, rest


def _verbs_with(option: str, command: str, verbs: Mapping[str, Verb]) -> str:
    """List the verbs that take `option`, for an error. Only the first has the command's name."""
    names = (name for name, verb in verbs.items() if option in verb.options)
    # Verbs that take no words come first.
    first, *later = sorted(names, key=lambda name: bool(verbs[name].words))
    arguments = "" if later else verbs[first].words
    usage = f"holon {command} {first} {arguments}".strip()
    *leading, last = (f"`{text}`" for text in (usage, *later))
    return f"{', '.join(leading)} and {last}" if leading else last
