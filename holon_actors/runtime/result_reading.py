"""Reads a result that will be sent or stored, while the resources of its function are open.

A row of an ORM may be unreadable once its session has closed, and a result that cannot be sent has
to roll its transaction back. So the results of a flow's *last functions* (see
`flows.signatures.last_functions`) are read earlier, in one of two ways:

- `EarlyEncoder` runs the protocol's encoder at once, and keeps the outcome for the server. That
  works for any value, but only for the whole result of a call, and in the server's process.
- `RowCopier` replaces the rows in a result by copies, which can be encoded later and elsewhere.

A resource may change the result as it closes, for example by giving it an id. Only then is the
result read again, in a copy of the first reading's context, and `result_changes` decides which
fields are sent anew. If it can no longer be read, the earlier outcome stands.
"""

from __future__ import annotations

import asyncio
import inspect
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from contextvars import copy_context
from functools import lru_cache, partial
from typing import Any

from holon_actors.flows import Flow
from holon_actors.flows.calling.function_body import FunctionBody
from holon_actors.flows.calling.result_hook import UnsendableResult, result_reader
from holon_actors.flows.read_once.hints import SCALARS
from holon_actors.flows.signatures.last_functions import last_functions
from holon_actors.runtime.result_changes import (
    Changes,
    EncodedResult,
    FieldSources,
    Snapshot,
    field_sources,
)
from holon_actors.runtime.row_sessions import RowSessions
from holon_actors.typed_values.files import FileResponse
from holon_actors.typed_values.orm_rows import fetched, rows_in
from holon_actors.typed_values.responses import Response, sent_hint
from holon_actors.typed_values.result_encoder import ResultEncoder
from holon_actors.util.libraries import has_orm


class _Reading:
    """One result, and the `outcome` of passing it to `convert`."""

    def __init__(
        self,
        body: FunctionBody,
        result: Any,
        rows: list[Any],
        convert: Callable[[Any], Any],
        resources: Collection[Any],
    ) -> None:
        self.result = result
        self.outcome: Any = result
        self.sessions = RowSessions(rows) if rows else None
        self.is_final = False  # True if the result is read only once.
        # Set while `convert` has only failed, perhaps because a new row still lacks its id.
        self.postponed_error: Exception | None = None
        self._rows = rows
        self._convert = convert
        self._context = copy_context()
        self._take_snapshot = partial(Snapshot, result, _field_sources_of(body), resources)
        self._snapshot: Snapshot | None = None  # What the result held when it was last read.

    def plan(self, *, is_final: bool) -> set[Any]:
        """Decide whether the result will be read again. Returns the sessions to flush first."""
        value = self.result.value if type(self.result) is Response else self.result
        is_read_once = isinstance(value, (Iterator, FileResponse))
        self.is_final = is_final or is_read_once or type(value) in SCALARS
        if self.sessions is None or not self.sessions.has_changes:
            return set()
        if not self.is_final and not self._take_snapshot().holds_input:
            self.sessions.follow(_read_after_flush)
        return self.sessions.to_flush()

    def read(self, flushed: Collection[Any] = ()) -> None:
        """Read the result while its sessions are open. `Changes` explains `flushed`."""
        if self.sessions is None:
            self._update()
            return
        try:
            with self.sessions.without_autoflush():
                self._update(flushed)
        except Exception as error:
            if not self.sessions.awaits_flush:
                raise
            if self._snapshot is None:
                self.postponed_error = error

    def read_after_flush(self, session: Any) -> None:
        """Read what a flush has generated. An error rolls the session back."""
        if self.sessions is None or not self.sessions.follows(session):
            return
        self.sessions.expire_outdated(session)
        if self._snapshot is None or not session.expire_on_commit:
            self._context.copy().run(self.read, self._rows)
        elif not self._snapshot.is_current():
            # The rows of an expiring session had their ids at the first reading, so that can stand.
            with suppress(Exception):
                self._context.copy().run(self.read)

    def read_again(self) -> None:
        """Read the result after the resources have closed, if they have changed it."""
        if self._snapshot is not None:
            has_expired = self.sessions is not None and self.sessions.has_expired_rows
            if has_expired or self._snapshot.holds_input or self._snapshot.is_current():
                return
        self._context.copy().run(self._update)

    def _update(self, flushed: Collection[Any] = ()) -> None:
        outcome = self._convert(self.result)
        if not self.is_final:
            snapshot = self._take_snapshot()
            if self._snapshot is not None and type(outcome) is EncodedResult:
                outcome = Changes(self._snapshot, snapshot, flushed).merge(self.outcome, outcome)
            self._snapshot = snapshot
        self.outcome = outcome
        self.postponed_error = None


class _Reader(ABC):
    """What both kinds of `ResultReader` share."""

    def __init__(self, functions: frozenset[str]) -> None:
        self.functions = functions
        # The readings whose resources have yet to close, by the id of the value that was passed on.
        # Each entry has that value too, so that no other object gets its id.
        self._open: dict[int, tuple[Any, _Reading]] = {}

    @abstractmethod
    def _start(
        self, body: FunctionBody, result: Any, resources: Collection[Any]
    ) -> _Reading | None:
        """Return the reading of a last function's result, or None if it needs none."""

    @abstractmethod
    def _passed_on(self, reading: _Reading) -> Any:
        """Return the value that takes the place of the result."""

    def _note_failure(self, result: Any, error: Exception) -> None:  # noqa: B027  # It is optional.
        """Act on an error in reading a result. By default it is an error of the function."""

    async def _run(self, read: Callable[[], None], result: Any) -> None:
        await _where_django_allows(read)

    def read(
        self,
        body: FunctionBody,
        result: Any,
        resources: Collection[Any] = (),
        *,
        is_final: bool = False,
    ) -> Any:
        """See `ResultReader`."""
        is_last = body.qualified_name in self.functions
        reading = self._start(body, result, resources) if is_last else None
        if reading is None:
            return result
        for session in reading.plan(is_final=is_final):
            session.flush()
        try:
            reading.read()
        except Exception as error:
            self._note_failure(result, error)
            raise
        return self._keep_open(reading)

    async def read_async(
        self,
        body: FunctionBody,
        result: Any,
        resources: Collection[Any] = (),
        *,
        is_final: bool = False,
    ) -> Any:
        """See `ResultReader`."""
        is_last = body.qualified_name in self.functions
        reading = self._start(body, result, resources) if is_last else None
        if reading is None:
            return result
        for session in reading.plan(is_final=is_final):
            flushing = session.flush()
            if inspect.isawaitable(flushing):
                await flushing
        try:
            await self._run(reading.read, result)
        except Exception as error:
            self._note_failure(result, error)
            raise
        return self._keep_open(reading)

    def _keep_open(self, reading: _Reading) -> Any:
        value = self._passed_on(reading)
        if not reading.is_final:
            self._open[id(value)] = value, reading
        return value

    def note_flush(self, session: Any) -> None:
        """Read the results with rows of a session again. An error rolls the session back."""
        for _, reading in list(self._open.values()):
            reading.read_after_flush(session)

    def finish(self, value: Any) -> Any:
        """See `ResultReader`."""
        _, reading = self._open.pop(id(value), (None, None))
        if reading is None:
            return value
        with suppress(Exception):  # The result needs its resources, so the earlier outcome stands.
            reading.read_again()
        return self._passed_on(reading)

    async def finish_async(self, value: Any) -> Any:
        """See `ResultReader`."""
        _, reading = self._open.pop(id(value), (None, None))
        if reading is None:
            return value
        with suppress(Exception):  # The result needs its resources, so the earlier outcome stands.
            await self._run(reading.read_again, reading.result)
        return self._passed_on(reading)


def _read_after_flush(session: Any, _flush_context: Any) -> None:
    reader: object = result_reader.get()
    if isinstance(reader, _Reader):
        reader.note_flush(session)


class RowCopier(_Reader):
    """A `ResultReader` that copies rows into the classes that their function declares."""

    def _start(
        self, body: FunctionBody, result: Any, resources: Collection[Any]
    ) -> _Reading | None:
        rows = rows_in(result) if has_orm() else []
        return _Reading(body, result, rows, _encoder_of(body).detached, resources) if rows else None

    def _passed_on(self, reading: _Reading) -> Any:
        return reading.outcome

    def check(self, result: Any) -> None:
        """Do nothing, as an error in copying a row is an error of its function."""


def copy_rows_of(flow: Flow[Any, Any]) -> None:
    """Have the rows in the result of a flow copied, if it runs in the current context."""
    result_reader.set(RowCopier(last_functions(flow).names))


@lru_cache(1024)
def _encoder_of(body: FunctionBody) -> ResultEncoder:
    contract = body.contract
    hint = contract.item_hint if body.is_generator else contract.result_hint
    return ResultEncoder(sent_hint(hint))


@lru_cache(1024)
def _field_sources_of(body: FunctionBody) -> FieldSources:
    return field_sources(_encoder_of(body).sent_schema)


class EarlyEncoder(_Reader):
    """A `ResultReader` for one call, which passes the result to `encode`. The result of an async
    function is encoded in a thread if it `is_large`.
    """

    def __init__(
        self,
        functions: frozenset[str],
        encode: Callable[[Any], EncodedResult | None],
        is_large: Callable[[Any], bool],
        clock: Callable[[], float],
    ) -> None:
        super().__init__(functions)
        self._encode = encode
        self._is_large = is_large
        self._clock = clock
        self.took_s = 0.0  # the time that `encode` has taken
        # By the id of their result. A `race` or a `retry` may have several.
        self._readings: dict[int, _Reading] = {}
        self._error: Exception | None = None

    def _start(self, body: FunctionBody, result: Any, resources: Collection[Any]) -> _Reading:
        rows = rows_in(result) if has_orm() else []
        return _Reading(body, result, rows, self._encode_timed, resources)

    def _encode_timed(self, result: Any) -> Any:
        started = self._clock()
        encoded = self._encode(fetched(result))
        self.took_s += self._clock() - started
        return encoded

    def _passed_on(self, reading: _Reading) -> Any:
        self._readings[id(reading.result)] = reading
        return reading.result

    def _note_failure(self, result: Any, error: Exception) -> None:
        self._error = error
        self.check(result)

    async def _run(self, read: Callable[[], None], result: Any) -> None:
        if self._is_large(result):
            await asyncio.to_thread(read)
        else:
            await _where_django_allows(read)

    def check(self, result: Any) -> None:
        """See `ResultReader`."""
        if self._error is not None:
            raise UnsendableResult(result) from self._error

    def take(self, result: Any) -> Any:
        """Return what to send for a result, or None if `encode` has not encoded it.
        Raises the error of `encode`.
        """
        if self._error is not None:
            raise self._error
        reading = self._readings.get(id(result))
        self._readings.clear()
        if reading is None or reading.outcome is None:
            return None
        if reading.postponed_error is not None:
            raise reading.postponed_error
        return reading.outcome.sent


async def _where_django_allows(read: Callable[[], None]) -> None:
    """Call `read`. If it needs a query of Django, which is not allowed on an event loop, it is
    repeated in the thread that has the call's connections.
    """
    exceptions = sys.modules.get("django.core.exceptions")
    if exceptions is None:
        read()
        return
    try:
        read()
    except exceptions.SynchronousOnlyOperation:
        from asgiref.sync import sync_to_async  # noqa: PLC0415  # It comes with Django.

        await sync_to_async(read)()
