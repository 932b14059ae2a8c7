"""`holon dlq`: manage the messages in a dead-letter queue.

A *dead letter* is a message that was set aside because it kept failing. The queue is a topic or
stream of a broker (Kafka or Redis), or the dead letters of a store's *entities*, which are actors
with a stored state. Both kinds are turned into the same JSON form, a `Letter`, before they are
printed.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from holon_actors.cli.deadline import time_limit
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.options.brokers import BROKERS, source_of, source_options
from holon_actors.cli.options.configuration import strongest
from holon_actors.cli.options.durable import store_option
from holon_actors.cli.options.params import debug_option, duration_option, json_option
from holon_actors.cli.options.verbs import Verb, VerbCommand, parse_verb
from holon_actors.cli.output.reporting import counted, shortened
from holon_actors.cli.output.table import table_text
from holon_actors.cli.output.terminal_text import json_line, visible
from holon_actors.cli.output.writing import terminal_width

if TYPE_CHECKING:
    from holon_actors.integrations.consuming.letters import DeadLetter, DeadLetters


Letter = dict[str, Any]

_VERBS = {
    "list": Verb("[ID...]", example="--limit 20 --store jobs.db", unused=("dry_run", "yes")),
    "show": Verb("[ID...]", example="--limit 1 --store jobs.db", unused=("dry_run", "yes")),
    "replay": Verb("[ID...]", example="--store jobs.db", unused=("yes",)),
    "drop": Verb("[ID...]", example="--dry-run --store jobs.db"),
}
_PAST_TENSE = {"replay": "replayed", "drop": "dropped"}  # the verbs that change the queue

_EPILOG = """
With --store, `replay` removes a dead letter and puts its message behind those that wait for the
stored actor, in one write. A job is submitted again, and becomes a dead letter again if its ID is
still taken. No host has to be running. The `kind` of a dead letter is `message`, `reminder`, `ask`
or `job`. A replayed ask arrives as a stored message, so its reply is discarded.

With --json, `list` prints each dead letter in full.

JSON of `dlq --store`, as for `list` and `show`: a list of dead letters with `id`, `time`, `type`,
`key`, `kind`, `error`, `attempts`, `sender`, `job`, `flow`, `value`, `stack`.
"""


@click.command(name="dlq", cls=VerbCommand, verbs=_VERBS, epilog=_EPILOG)
@click.argument("words", nargs=-1, metavar=f"{'|'.join(_VERBS)} [ID]...")
@partial(source_options, required=False)
@store_option
@click.option("--dlq", metavar="WHERE", help="Dead-letter topic or stream.")
@click.option(
    "--limit",
    type=click.IntRange(min=1),
    metavar="N",
    help="Select only the N oldest dead letters.",
)
@click.option(
    "--dry-run", is_flag=True, help="Show what `replay` or `drop` would do, without doing it."
)
@click.option("--yes", is_flag=True, help="Skip the confirmation prompt of `drop`.")
@duration_option("--timeout", "60s", "Exit with 124 if the command takes longer than this.")
@json_option
@debug_option
def command(
    words: tuple[str, ...],
    store_address: str | None,
    limit: int | None,
    dry_run: bool,
    yes: bool,
    timeout: float,
    as_json: bool,
    **options: Any,
) -> None:
    """List, show, replay or drop messages in a dead-letter queue.

    \b
    list [ID...]    List the dead letters.
    show [ID...]    Show each dead letter in full.
    replay [ID...]  Redeliver the dead letters, except those that were already replayed.
    drop [ID...]    Delete the dead letters.

    Without an ID, `list`, `show`, `replay` and `drop` apply to all dead letters of the consumer
    group. With --store, the dead letters are those of stored actors.
    """
    verb, ids = parse_verb("dlq", _VERBS, words)
    store = _chosen_store(store_address, options)

    async def of_broker(ids: Sequence[str], acts: bool) -> list[Letter]:
        source = source_of(options)
        async with source.broker.dead_letters(source, options["dlq"]) as letters:
            selected = await _selected_letters(letters, verb, ids, limit)
            if acts and selected:
                act = letters.drop if verb == "drop" else letters.replay
                await act(selected)
            return [_describe_letter(letter) for letter in selected]

    async def ask(ids: Sequence[str], *, acts: bool) -> list[Letter]:
        async with time_limit("the dead-letter queue request", timeout):
            if store is None:
                return await of_broker(ids, acts)
            from holon_actors.cli.stored_entities import stored_dead_letters  # noqa: PLC0415  # keeps startup fast

            action = verb if acts else None
            selected = await stored_dead_letters(store, action, ids, limit)
            return [letter | {"time": _time(letter["time"])} for letter in selected]

    # With `acts`, the selected dead letters are replayed or dropped. Otherwise they are only read.
    acts = verb in _PAST_TENSE and not dry_run
    may_ask = acts and verb == "drop" and not yes and not as_json
    must_confirm = may_ask and _is_terminal()
    selected = run_interruptible(ask(ids, acts=acts and not must_confirm))
    # To confirm, the first run has only read the dead letters, and a second run drops them. The
    # question is asked between the two, because Ctrl-C could not interrupt it within a run.
    if must_confirm and selected:
        click.confirm(f"drop {counted(len(selected), 'dead letter')}?", abort=True, err=True)
        selected = run_interruptible(ask([letter["id"] for letter in selected], acts=True))
    click.echo(_report(verb, selected, as_json=as_json, dry_run=dry_run))


def _chosen_store(address: str | None, options: dict[str, Any]) -> str | None:
    """Return the address of the store, or None for a broker. Raises UsageError."""
    ctx = click.get_current_context()
    broker_options: list[str] = []
    for broker in BROKERS:
        broker_options += [broker.server_option, broker.source_option]
    chosen = strongest(ctx, "store_address", "group", "dlq", *broker_options)
    if "store_address" in chosen and address is not None:
        source = ctx.get_parameter_source("store_address")
        if len(chosen) > 1 and source is click.core.ParameterSource.COMMANDLINE:
            raise click.UsageError(f"--store and --{chosen[1]} are mutually exclusive")
        return address
    for name in ("group", "dlq"):
        if options[name] is None:
            raise click.UsageError(f"Missing option '--{name}', or '--store' for stored actors.")
    return None


async def _selected_letters(
    letters: DeadLetters, verb: str, ids: Sequence[str], limit: int | None
) -> Sequence[DeadLetter]:
    from holon_actors.integrations.consuming.letters import chosen  # noqa: PLC0415  # keeps startup fast

    if ids:
        return chosen(await letters.read(), ids)[:limit]
    if verb == "replay":
        return [letter for letter in await letters.read() if not letter.replayed][:limit]
    return await letters.read(limit)


def _is_terminal() -> bool:
    return sys.stdin.isatty() and sys.stderr.isatty()


def _report(verb: str, letters: Sequence[Letter], *, as_json: bool, dry_run: bool) -> str:
    if verb in _PAST_TENSE:
        ids = [letter["id"] for letter in letters]
        if as_json:
            return json_line({_PAST_TENSE[verb]: ids, "dry_run": dry_run})
        summary = f"{_PAST_TENSE[verb]}: {counted(len(ids), 'dead letter')}"
        return f"would be {summary}" if dry_run else summary
    if as_json:
        return json_line(letters)
    if verb == "show":
        return "\n\n".join(map(_details_text, letters)) or "(no dead letters)"
    return table_text(
        [_row(letter) for letter in letters], of="dead letters", width=terminal_width()
    )


def _describe_letter(letter: DeadLetter) -> Letter:
    key = None if letter.key is None else letter.key.decode("utf-8", "backslashreplace")
    return {
        "id": letter.id,
        "time": _time(letter.time),
        "source": letter.source,
        "place": letter.place,
        "group": letter.group,
        "error": letter.error,
        "attempts": letter.attempts,
        "replayed": letter.replayed,
        "key": key,
        "value": letter.shown_content,
        "headers": dict(letter.headers),
        "stack": letter.stack,
    }


def _row(letter: Letter) -> dict[str, Any]:
    # Only the letters of a broker have the key "replayed".
    extra_columns = ("replayed",) if "replayed" in letter else ("type", "key", "kind")
    row = {name: letter[name] for name in ("id", "time", "attempts", *extra_columns)}
    return row | {name: shortened(_text(letter[name])) for name in ("error", "value")}


def _details_text(letter: Letter) -> str:
    fields = {name: value for name, value in letter.items() if name not in ("headers", "stack")}
    fields |= {f"header {name}": value for name, value in letter.get("headers", {}).items()}
    width = max(map(len, fields))
    field_lines = [
        f"{visible(name):{width}}  {visible(_text(value))}"
        for name, value in fields.items()
        if value is not None
    ]
    return "\n".join(
        [*field_lines, *(f"  {visible(line)}" for line in letter["stack"].splitlines())]
    )


def _text(value: object) -> str:
    return json_line(value) if isinstance(value, dict | list) else str(value)


def _time(seconds: float) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))
