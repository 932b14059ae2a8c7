"""Lines that the user types at a prompt, with a history and completion by the Tab key."""

from collections.abc import Callable, Iterator, Sequence

import click

# Takes the line before the word that is being typed, and the word; returns words that start so.
Complete = Callable[[str, str], Sequence[str]]


def typed_lines(label: Callable[[], str], complete: Complete) -> Iterator[str]:
    """Yield lines until the end of input. Ctrl-C drops the line that is being typed."""
    _prepare_readline(complete)
    click.echo("Type 'help' to list the commands, or 'quit' to exit.", err=True)
    while True:
        try:
            yield input(f"{label()}> ")
        except KeyboardInterrupt:
            click.echo(err=True)
        except EOFError:
            click.echo(err=True)
            return


def _prepare_readline(complete: Complete) -> None:
    """Set up history and completion for `input`, if Python has readline."""
    try:
        import readline  # noqa: PLC0415  # changes how input() works, and is not everywhere
    except ImportError:
        return
    candidates: list[str] = []

    def completer(text: str, state: int) -> str | None:
        # Readline asks for one candidate at a time, with `state` counting up from 0.
        if state == 0:
            candidates[:] = complete(readline.get_line_buffer()[: readline.get_begidx()], text)
        return candidates[state] if state < len(candidates) else None

    readline.set_completer_delims(" ")
    readline.set_completer(completer)
    if readline.backend == "editline":
        readline.parse_and_bind("bind ^I rl_complete")
    else:
        readline.parse_and_bind("tab: complete")
