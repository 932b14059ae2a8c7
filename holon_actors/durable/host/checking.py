"""Replays a job against a flow without running it, to see whether it would pause.

After a deploy, a job may no longer match its flow's code. A *dry run* finds that out without
claiming the job: it feeds the job's records to the code until the code has caught up with them, or
would pause. Only *harmless* calls are carried out on the way, which are pure steps and new sleeps,
and such a sleep ends at once.

A *record* is the stored result of one call of the job's code, and a *pure* step has no side
effects. A job's *head* is the row with its state.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass, field
from typing import Any

from holon_transports.errors import CodecError

from holon_actors.durable.client import read_records
from holon_actors.durable.host.journal import LargeResults
from holon_actors.durable.replay import (
    BackoffCall,
    Finished,
    JobCall,
    Pause,
    Program,
    ReadResult,
    SleepCall,
    Start,
    StepCall,
    TimeoutCall,
    pause_for,
)
from holon_actors.flows import Flow, FlowInputError, active_probe
from holon_actors.flows.running import StepInfo, current_step
from holon_actors.persistence.codec import dump_error, values
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import Head, JobInput, JobRecord, keys
from holon_actors.runtime import Engine
from holon_actors.runtime.submission import submitter_of
from holon_actors.storage.store import Row

# Fewer records than this are fetched by one read, and so are consistent. More take several reads,
# between which the job may change.
_ONE_READ = 1_000


async def check_job(
    connection: StoreConnection, engine: Engine, flow: Flow[Any, Any], head: Head, context: Context
) -> Pause | None:
    """Return why a job would pause on this flow, or None. It writes nothing, and runs only the pure
    steps that the code needs to catch up with the records. A job that is running meanwhile is
    checked as it was at one moment.
    """
    read = connection.get
    while True:
        head_before, input_row = await read([keys.head(head.id), keys.job_input(head.id)])
        if input_row is None:
            return None
        records = await read_records(connection, head.id)
        if len(records) >= _ONE_READ:
            (head_after,) = await read([keys.head(head.id)])
            if head_after != head_before:
                continue
        results = LargeResults(connection, head.id, records)
        program = Program(flow, head, JobInput.of(input_row.value), records, context)
        try:
            with suppress(_Outdated):
                return await _DryRun(program, engine, head, results, read).run()
        finally:
            program.close()


class _Outdated(Exception):
    """The job has replaced or deleted a result since its records were read."""


@dataclass(eq=False, repr=False)
class _DryRun:
    """One dry run of a job. `run` raises `_Outdated` if the job has changed meanwhile."""

    _program: Program
    _engine: Engine
    _head: Head
    _results: LargeResults
    _read: Callable[[list[bytes]], Awaitable[Sequence[Row | None]]]
    _harmless: deque[JobCall] = field(default_factory=deque)  # pure steps and new sleeps

    async def run(self) -> Pause | None:
        """Advance the code until it has caught up with the records. Returns any pause."""
        program = self._program
        while True:
            await asyncio.sleep(0)  # a long replay must not block the event loop
            event = program.advance()
            if isinstance(event, Pause):
                return event
            if isinstance(event, Finished):
                return self._pause_for_input(event.error)
            pause = None
            if isinstance(event, Start):
                if program.replay.is_complete:
                    return None
                self._harmless += [call for call in event.calls if _is_harmless(call)]
            elif isinstance(event, ReadResult):
                pause = await self._read_results(event)
            elif event is None:
                pause = await self._next_result()
            if pause is not None:
                return pause

    async def _read_results(self, needed: ReadResult) -> Pause | None:
        """Read a page of large results. Returns a pause if the needed one cannot be read. Raises
        `_Outdated` if one of their records has changed meanwhile.
        """
        pause = None
        try:
            await self._results.read_page(needed.record)
        except CodecError as error:
            pause = needed.pause(error)
        page = self._results.page
        prefix = keys.records(self._head.id)
        rows = await self._read([prefix + keys.number(record.seq) for record in page])
        for record, row in zip(page, rows, strict=True):
            if row is None or JobRecord.of(row.value).finished_at != record.finished_at:
                raise _Outdated
        return pause

    def _pause_for_input(self, error: BaseException | None) -> Pause | None:
        if isinstance(error, FlowInputError) and not self._program.has_input:
            return Pause("flow-changed", None, f"its input is not valid: {error}")
        return None

    async def _next_result(self) -> Pause | None:
        """Carry out a harmless call, and deliver its result. If there is none, the code is
        stuck.
        """
        if not self._harmless:
            owed = self._program.replay.first_owed
            name = None if owed is None else owed.name
            return Pause(
                "flow-changed", name, f"step {name!r} has run, but the code does not call it"
            )
        call = self._harmless.popleft()
        record = JobRecord.without_call(seq=0, kind=call.kind, name=call.name, at=0.0)
        try:
            record.data = await self._data_of(call)
        except CodecError as error:
            return pause_for(error, f"the result of step {call.name!r}", call.name)
        except Exception as error:  # noqa: BLE001  # The error is the step's outcome.
            record.status = "failed"
            record.data = dump_error(error)
        if not call.future.done():
            call.record = record
            self._program.deliver(call)
        return None

    async def _data_of(self, call: JobCall) -> bytes:
        """Return the serialized result of a harmless call. A pure step runs, and a wait ends at
        once.
        """
        if call.context is None:
            return b"" if call.value is None else values.dump(call.value)
        assert isinstance(call, StepCall)  # A child job has effects.
        context = call.context.copy()
        step = call.step
        context.run(active_probe.set, None)
        context.run(current_step.set, StepInfo(self._head.id, call.key.text, self._head.key))
        submitter = submitter_of(self._engine)
        execution = context.run(submitter.submit_valid, step.flow, call.value, step.isolation)
        return values.dump(await execution)


def _is_harmless(call: JobCall) -> bool:
    if isinstance(call, (SleepCall, BackoffCall)):
        # A timer that is no sleep may be a time limit, which must not expire.
        return call.record is None and call.name != "timer"
    return not call.has_effects and not isinstance(call, TimeoutCall)
