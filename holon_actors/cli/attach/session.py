"""Runs the requests of one command against one system.

`run_attached` finds the system, connects to it, and runs the command's coroutine until it ends or
the user presses Ctrl-C. `confirmed` first asks the user, for commands that change a system which
the command line does not name.

`Words` are the positional arguments of the command, of which the endpoint names the system.
`Access` holds the keys and the timeout for reaching a system.
"""

import logging
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Any

import click

from holon_actors.cli.attach.connection import Attached, attached
from holon_actors.cli.attach.errors import NoSystem, SystemsAmbiguous
from holon_actors.cli.attach.options import is_chosen
from holon_actors.cli.attach.targets import Access, Words, find_target, is_key_path
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.output.reporting import note, printable
from holon_actors.cli.output.terminal_text import json_line
from holon_actors.cli.settings import Settings
from holon_actors.errors import HolonError

# Seconds for a request and its response to travel, added to the timeout that the actor gets.
TRANSIT_S = 2.0
_POLL_S = 0.1  # between two searches for a system that is starting

yes_option = click.option(
    "--yes", is_flag=True, help="Skip the confirmation prompt that appears if ENDPOINT is omitted."
)


def choose_host(
    words: Words, store_address: str | None, access: Access, *, is_for_keys: bool
) -> Words:
    """Return `words` with the endpoint of a host that the store lists, if that store counts.

    HOLON_STORE is often set for other commands. So it counts only where a command `is_for_keys`,
    and would otherwise find no system. Raises UsageError, and the errors of `find_host`.
    """
    if store_address is None:
        return words
    source = click.get_current_context().get_parameter_source("store_address")
    if source is click.core.ParameterSource.COMMANDLINE:
        if words.endpoint is not None:
            raise click.UsageError("specify either ENDPOINT or --store, not both")
        return _add_host(words, store_address, access)
    if words.endpoint is not None or not is_for_keys:
        return words
    try:
        find_target(None)
    except NoSystem:
        return _add_host(words, store_address, access)
    except SystemsAmbiguous:
        # The keys may be those of plain keyed actors, and then the user has to name a system.
        with suppress(HolonError):
            return _add_host(words, store_address, access)
    return words


def _add_host(words: Words, store_address: str, access: Access) -> Words:
    from holon_actors.actors.admin._keys import parse_key_path  # noqa: PLC0415  # keeps startup fast
    from holon_actors.cli.attach.store_hosts import find_host  # noqa: PLC0415

    name = None
    if words.path is not None and is_key_path(words.path):
        name, _ = parse_key_path(words.path)
    with _hide_own_logs():
        host = run_interruptible(find_host(store_address, name, access, waits=is_chosen("timeout")))
    return replace(words, endpoint=host.word)


def confirmed(words: Words, order: str, *, yes: bool, as_json: bool) -> Words:
    """Return `words` with an endpoint. If they have none, use the only local system.

    That system is named on stderr. On a terminal the user is asked first, unless `yes` is true;
    raises click.Abort if the answer is no. `order` is the command with the actor's path.
    """
    if words.endpoint is not None:
        return words
    target = find_target(None)
    assert target.local is not None
    must_ask = not yes and sys.stdin.isatty() and sys.stderr.isatty()
    if as_json:
        click.echo(json_line({"system": target.local.name, "pid": target.local.pid}), err=True)
    elif not must_ask:
        note(f"{order} in {target.label}")
    if must_ask:
        click.confirm(printable(f"{order} in {target.label}?"), abort=True, err=True)
    return replace(words, endpoint=target.word)


def wait_for_system(endpoint: str | None, access: Access) -> None:
    """Wait during an explicit `--timeout` until a local system has the name `endpoint`. Raises the
    errors of `find_target`.
    """
    # The socket of a system has its process id, so no later system gets the same one.
    if endpoint is None or endpoint.startswith("unix://") or not is_chosen("timeout"):
        return
    deadline = time.monotonic() + access.timeout_s
    while True:
        try:
            find_target(endpoint)
        except NoSystem:
            if time.monotonic() >= deadline:
                raise
            time.sleep(_POLL_S)
        else:
            return


def run_attached[T](words: Words, access: Access, body: Callable[[Attached], Awaitable[T]]) -> T:
    """Connect to the system that `words` name, and run `body` with it."""
    target = find_target(words.endpoint)

    async def run() -> T:
        async with attached(target, access) as system:
            return await body(system)

    with _hide_own_logs():
        return run_interruptible(run())


def ask_attached(words: Words, access: Access, request: Any, timeout_s: float | None = None) -> Any:
    """Send one request to the system that `words` name, and return the response."""
    return run_attached(words, access, lambda system: system.ask(request, timeout_s))


@contextmanager
def _hide_own_logs() -> Iterator[None]:
    """Hide the log records of this command's own node, unless `--debug` is set: its errors end the
    command anyway.
    """
    settings = click.get_current_context().find_object(Settings) or Settings()
    logger = logging.getLogger("holon_actors")
    handler = logging.NullHandler()
    propagate = logger.propagate
    if not settings.debug:
        logger.addHandler(handler)
        logger.propagate = False
    try:
        yield
    finally:
        logger.removeHandler(handler)
        logger.propagate = propagate
