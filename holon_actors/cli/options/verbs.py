"""Checks the words and options of commands with verbs, such as `holon jobs VERB ARGUMENTS`.

Such a command is one click command that declares the options of all its verbs. A `Verb` says which
words and options belong to it, and `parse_verb` rejects the rest. `VerbCommand` prints the help of
one verb.

The verb with the empty name is the command without any verb.
"""

import inspect
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import click

from holon_actors.cli.options.command_group import DetailedCommand, WordsCommand, example_text
from holon_actors.cli.options.durable import reject


@dataclass(frozen=True)
class Verb:
    """What may follow a verb."""

    words: str = ""  # as in the help, such as "TYPE [PREFIX]" or "[ID...]"
    options: tuple[str, ...] = ()  # its options, apart from those that all verbs take
    hint: str = ""  # for the error about a wrong number of words
    example: str = ""  # what follows the verb in the example of its help
    unused: tuple[str, ...] = ()  # the options of all verbs that its help leaves out

    def unused_options(self) -> tuple[str, ...]:
        """Return the options of all verbs that this one has no use for."""
        return self.unused


class VerbCommand(WordsCommand):
    """A command whose `--help` describes only the verb that the command line names.

    That help is a selection from the command's: the verb's line in the list of verbs, and the
    paragraphs that name the verb in backticks.
    """

    def __init__(self, *args: Any, verbs: Mapping[str, Verb], **settings: Any) -> None:
        super().__init__(*args, **settings)
        self.verbs = verbs

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        name = next(iter(self.words_in(ctx)), "")
        if not name or name not in self.verbs:
            super().format_help(ctx, formatter)
            return
        verb = self.verbs[name]
        description = [self._summary(name), *self._paragraphs_on(name, self.help)]
        description.append(example_text(f"{self.name} {name} {verb.example}"))
        of_verb = DetailedCommand(
            name,
            params=self._options_of(verb),
            help="\n\n".join(description),
            epilog="\n\n".join(self._paragraphs_on(name, self.epilog)),
            options_metavar=f"{name} [OPTIONS] {verb.words}".strip(),
        )
        of_verb.format_help(ctx, formatter)

    def _options_of(self, verb: Verb) -> list[click.Parameter]:
        of_some_verbs = {option for other in self.verbs.values() for option in other.options}
        left_out = {"words", *verb.unused_options(), *of_some_verbs} - set(verb.options)
        return [option for option in self.params if option.name not in left_out]

    def _summary(self, name: str) -> str:
        entry = rf"^{name}(?: \S+)* {{2,}}(.+(?:\n +.+)*)"
        summary: str = re.findall(entry, inspect.cleandoc(self.help or ""), re.MULTILINE)[0]
        return " ".join(summary.split())

    def _paragraphs_on(self, name: str, text: str | None) -> list[str]:
        mention = re.compile(rf"`(?:(?:holon )?{self.name} )?{name}[` ]")
        paragraphs = []
        for paragraph in inspect.cleandoc(text or "").split("\n\n"):
            subject = paragraph
            if paragraph.startswith("JSON of"):
                # The name of a field may also be that of a verb.
                subject, _, _ = paragraph.partition(":")
            if mention.search(subject):
                paragraphs.append(paragraph)
        return paragraphs


def parse_verb(
    command: str, verbs: Mapping[str, Verb], words: Sequence[str]
) -> tuple[str, list[str]]:
    """Return the verb, by default the first of `verbs`, and the words after it. Raises UsageError
    for words or options that it does not take. No error repeats a word, as one may have a password.
    """
    name, *rest = words or (next(iter(verbs)),)
    if name not in verbs or (rest and not name):
        *leading, last = filter(None, verbs)
        text = f"unknown verb: expected one of {', '.join(leading)} or {last}"
        if "" in verbs:
            text += f"; `holon {command}` without a verb prints a list"
        raise click.UsageError(text)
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
