"""`holon trace`: follow the messages of a running system's actors.

The system buffers a record of each message while a trace is open. The command polls for those
records, and ends the trace when it exits.
"""

import asyncio
import sys
from dataclasses import asdict
from datetime import UTC, datetime, timedelta

import click

from holon_actors.actors import admin
from holon_actors.cli.attach.connection import Attached
from holon_actors.cli.attach.errors import Declined
from holon_actors.cli.attach.options import access_of, node_options, words_argument
from holon_actors.cli.attach.session import run_attached
from holon_actors.cli.attach.targets import no_more, split_words
from holon_actors.cli.attach.views import record_text
from holon_actors.cli.deadline import time_limit
from holon_actors.cli.options.command_group import DetailedCommand
from holon_actors.cli.options.params import DURATION
from holon_actors.cli.output.reporting import counted, note
from holon_actors.cli.output.terminal_text import json_line
from holon_actors.errors import HolonError

READ_EVERY_S = 0.1
END_S = 1.0  # the longest wait for the node to end the trace
TOP = "/user"

_EPILOG = """
Tracing slows each traced actor. At most 2,000 messages a second are shown per trace, and the rest
are counted. The children of an actor in its own process cannot be traced. If messages are missing
for either reason, --count and --for end with exit code 1.

A message that a traced actor sends with `self.tell` or `self.ask` is recorded as "sent", unless the
recipient is traced too. A message sent with `ref.tell(...)` has no known sender, and is recorded
where it is handled.

JSON of `trace`: one object per line, with `time`, `sender`, `recipient`, `verb`, `message`,
`outcome`, `took_s`.
"""


@click.command(name="trace", cls=DetailedCommand, epilog=_EPILOG)
@words_argument("[ENDPOINT] [PATH]")
@click.option("--count", type=click.IntRange(min=1), metavar="N", help="Exit after N messages.")
@click.option("--for", "period", type=DURATION, help="Exit after this long.")
@node_options
def command(
    words: tuple[str, ...],
    count: int | None,
    period: float | None,
    timeout: float | None,
    key: str | None,
    authorized: str | None,
    insecure: bool,
    as_json: bool,
) -> None:
    """Print messages as actors handle them.

    Follows the actors at and below PATH (default: /user), and prints one line per message: time,
    sender, recipient, message and outcome. Runs until Ctrl-C, or until --for or --count is reached.
    --timeout also stops it, with exit code 124.
    """
    parsed = split_words(words)
    no_more(parsed)
    follower = _Follower(parsed.path or TOP, count, as_json)

    async def follow(system: Attached) -> None:
        async with time_limit("the trace", timeout):
            try:
                async with asyncio.timeout(period) as limit:
                    await follower.follow(system)
            except TimeoutError:
                if not limit.expired():
                    raise
        if follower.has_gaps:
            raise Declined("failed", "", "the trace is incomplete")

    run_attached(parsed, access_of(None, key, authorized, insecure), follow)


class _Follower:
    """Prints the records of one trace as they arrive."""

    def __init__(self, path: str, count: int | None, as_json: bool) -> None:
        self._path = path
        self._left = count  # the number of records still to print, or None without a limit
        self._as_json = as_json
        self._untraced: set[str] = set()  # actors whose children were reported as not traced
        self.has_gaps = False  # some messages are missing from the output

    async def follow(self, system: Attached) -> None:
        """Print records until `count` is reached or the task is cancelled."""
        begun: admin.TraceStarted = await system.ask(admin.StartTrace(self._path))
        actors = counted(begun.actors, "actor")
        note(f"following {actors} at and below {self._path} of {system.label}")
        try:
            while self._left is None or self._left > 0:
                batch: admin.TraceBatch = await system.ask(admin.ReadTrace(begun.trace))
                self._show(batch)
                await asyncio.sleep(READ_EVERY_S)
        finally:
            await _end(system, begun.trace)

    def _show(self, batch: admin.TraceBatch) -> None:
        records = batch.records[: self._left]
        now = datetime.now(UTC).astimezone()
        for record in records:
            handled_at = now - timedelta(seconds=record.age_s)
            click.echo(_line(record, handled_at, self._as_json))
        sys.stdout.flush()
        if self._left is not None:
            self._left -= len(records)
        for path in sorted(set(batch.untraced) - self._untraced):
            self._untraced.add(path)
            self.has_gaps = True
            note(f"warning: the children of {path} are not traced, as they live in its process")
        # If `--count` has cut this batch, the dropped messages would not have been shown anyway.
        if batch.dropped and len(records) == len(batch.records):
            self.has_gaps = True
            note(f"{batch.dropped} messages were not shown because they arrived too fast")


async def _end(system: Attached, trace: int) -> None:
    """End the trace on the node. If the node cannot be reached, the trace soon ends by itself."""
    try:
        await system.ask(admin.StopTrace(trace), END_S)
    except HolonError:
        pass


def _line(record: admin.TraceRecord, handled_at: datetime, as_json: bool) -> str:
    if not as_json:
        return record_text(record, handled_at.strftime("%H:%M:%S.%f")[:-3])
    data = asdict(record)
    del data["age_s"]
    return json_line({"time": handled_at.isoformat(timespec="milliseconds"), **data})
