"""Reads a result that will be sent or stored, while the resources of its function are open.

A row of an ORM cannot be read once its session has closed. So the results of a flow's *last
functions* (see `flows.signatures.last_functions`) are read earlier, in one of two ways:

- `EarlyEncoder` runs the protocol's encoder at once, and keeps the outcome for the server. That
  works for any value, but only for the whole result of a call, and in the server's process.
- `RowCopier` replaces the rows in a result by copies, which can be encoded later and elsewhere.
"""

from __future__ import annotations

import asyncio
import inspect
import sys
from collections.abc import Callable
from functools import lru_cache
from typing import Any

from holon_actors.flows import Flow
from holon_actors.flows.calling.function_body import FunctionBody
from holon_actors.flows.calling.result_hook import UnsendableResult, result_reader
from holon_actors.flows.signatures.last_functions import last_functions
from holon_actors.typed_values.orm_rows import fetched, rows_in, sessions_to_flush
from holon_actors.typed_values.responses import sent_hint
from holon_actors.typed_values.result_encoder import ResultEncoder
from holon_actors.util.libraries import has_orm


class RowCopier:
    """A `ResultReader` that copies rows into the classes that their function declares."""

    def __init__(self, functions: frozenset[str]) -> None:
        self.functions = functions

    def read(self, body: FunctionBody, result: Any) -> Any:
        """See `ResultReader`."""
        if not self._has_rows(body, result):
            return result
        _flush(result)
        return _encoder_of(body).detached(result)

    async def read_async(self, body: FunctionBody, result: Any) -> Any:
        """See `ResultReader`."""
        if not self._has_rows(body, result):
            return result
        await _flush_async(result)
        return await _where_django_allows(_encoder_of(body).detached, result)

    def check(self, result: Any) -> None:
        """Do nothing, as an error in copying a row is an error of its function."""

    def _has_rows(self, body: FunctionBody, result: Any) -> bool:
        return body.qualified_name in self.functions and has_orm() and bool(rows_in(result))


def copy_rows_of(flow: Flow[Any, Any]) -> None:
    """Have the rows in the result of a flow copied, if it runs in the current context."""
    result_reader.set(RowCopier(last_functions(flow).names))


@lru_cache(1024)
def _encoder_of(body: FunctionBody) -> ResultEncoder:
    contract = body.contract
    hint = contract.item_hint if body.is_generator else contract.result_hint
    return ResultEncoder(sent_hint(hint))


class EarlyEncoder:
    """A `ResultReader` for one call, which passes the result to `encode`. The result of an async
    function is encoded in a thread if it `is_large`.
    """

    def __init__(
        self,
        functions: frozenset[str],
        encode: Callable[[Any], Any],
        is_large: Callable[[Any], bool],
        clock: Callable[[], float],
    ) -> None:
        self.functions = functions
        self._encode = encode
        self._is_large = is_large
        self._clock = clock
        self.took_s = 0.0  # the time that `encode` has taken
        # Each result with its encoded form, by its id. A `race` or a `retry` may have several.
        self._encoded: dict[int, tuple[Any, Any]] = {}
        self._error: Exception | None = None

    def read(self, body: FunctionBody, result: Any) -> Any:
        """See `ResultReader`."""
        if body.qualified_name not in self.functions:
            return result
        _flush(result)
        try:
            self._keep_encoded(result)
        except Exception as error:  # noqa: BLE001  # The user's serializers may raise anything.
            self._error = error
        self.check(result)
        return result

    async def read_async(self, body: FunctionBody, result: Any) -> Any:
        """See `ResultReader`."""
        if body.qualified_name not in self.functions:
            return result
        is_large = self._is_large(result)
        if not is_large and not has_orm():
            return self.read(body, result)
        await _flush_async(result)
        try:
            if is_large:
                await asyncio.to_thread(self._keep_encoded, result)
            else:
                await _where_django_allows(self._keep_encoded, result)
        except Exception as error:  # noqa: BLE001  # The user's serializers may raise anything.
            self._error = error
        self.check(result)
        return result

    def _keep_encoded(self, result: Any) -> None:
        started = self._clock()
        self._encoded[id(result)] = result, self._encode(fetched(result))
        self.took_s += self._clock() - started

    def check(self, result: Any) -> None:
        """See `ResultReader`."""
        if self._error is not None:
            raise UnsendableResult(result) from self._error

    def take(self, result: Any) -> Any:
        """Return what `encode` has returned for a result, or None if it was not called for it.
        Raises the error of `encode`.
        """
        if self._error is not None:
            raise self._error
        _, encoded = self._encoded.get(id(result), (None, None))
        self._encoded.clear()
        return encoded


def _flush(result: Any) -> None:
    for session in sessions_to_flush(result):
        session.flush()


async def _flush_async(result: Any) -> None:
    for session in sessions_to_flush(result):
        flushing = session.flush()
        if inspect.isawaitable(flushing):
            await flushing


async def _where_django_allows(read: Callable[[Any], Any], result: Any) -> Any:
    """Return `read(result)`. If that needs a query of Django, which is not allowed on an event
    loop, it is repeated in the thread that has the call's connections.
    """
    exceptions = sys.modules.get("django.core.exceptions")
    if exceptions is None:
        return read(result)
    try:
        return read(result)
    except exceptions.SynchronousOnlyOperation:
        from asgiref.sync import sync_to_async  # noqa: PLC0415  # It comes with Django.

        return await sync_to_async(read)(result)
