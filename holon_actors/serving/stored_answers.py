"""Runs the call of an idempotency key once, and answers the next ones with what came out."""

from __future__ import annotations

import asyncio
import hashlib
import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any, Protocol

from holon_transports import codec

from holon_actors.actors.remote.error_codec import describe, rebuild
from holon_actors.serving.call import Answer, Call, Code
from holon_actors.serving.catalog import ServedFlow
from holon_actors.serving.errors import KeyInUse, KeyReused, OutcomeUnknown, StoreUnavailable
from holon_actors.serving.idempotency import IdempotencyStore, Record

__all__ = ["Encoding", "StoredAnswers"]

HOLD_S = 10.0  # longer: a key of a server that died is free later; shorter: more renewals
KEEP_S = 24 * 3600.0
ASK_AGAIN_S = 0.5
STORE_RETRY_S = 1.0

_logger = logging.getLogger("holon_actors")


class Encoding(Protocol):
    """Encodes inputs and results as bytes, like the module `holon_transports.codec`."""

    def dumps(self, value: Any, /) -> bytes: ...

    def loads(self, data: bytes, /) -> Any: ...


class StoredAnswers:
    """The answers of calls with a key, in a store that servers may share."""

    def __init__(
        self, store: IdempotencyStore, encoding: Encoding | None = None, *, keep: float = KEEP_S
    ) -> None:
        self._store = store
        self._encoding: Encoding = codec if encoding is None else encoding
        self._keep_s = keep

    async def once(
        self, key: str, call: Call, served: ServedFlow, run: Callable[[], Awaitable[Answer]]
    ) -> Answer:
        """Run the call, unless its key is known."""
        fingerprint = self._fingerprint(call, served)
        try:
            async with asyncio.timeout(call.timeout):  # a store that is away may take longer
                record = await self._store.begin(key, fingerprint, HOLD_S, again=served.idempotent)
        except Exception as error:  # noqa: BLE001  # whatever a store raises
            _logger.warning("an idempotency key could not be looked up: %r", error)
            away = StoreUnavailable(STORE_RETRY_S)
            return Answer(Code.OVERLOADED, error=away, retry_after=STORE_RETRY_S)
        if record is not None:
            return self._answer_of(key, record, fingerprint, served)
        try:
            async with self._held(key):
                answer = await run()
        except BaseException:
            await self._store.renew(key, 0.0)  # nobody will know what became of the call
            raise
        return await self._stored(key, answer)

    @asynccontextmanager
    async def _held(self, key: str) -> AsyncIterator[None]:
        """Renew the key while its call runs."""
        async with asyncio.TaskGroup() as tasks:
            renewing = tasks.create_task(self._renew(key))
            try:
                yield
            finally:
                renewing.cancel()

    async def _renew(self, key: str) -> None:
        while True:
            await asyncio.sleep(HOLD_S / 3)
            try:
                await self._store.renew(key, HOLD_S)
            except Exception as error:  # noqa: BLE001  # the call goes on, and the store may be back
                _logger.warning("an idempotency key could not be renewed: %r", error)

    async def _stored(self, key: str, answer: Answer) -> Answer:
        """Store what became of a call, and return its answer."""
        data = b""
        if answer.code in (Code.OK, Code.FAILED):
            try:
                data = self._encoded(answer)
            except Exception as error:  # noqa: BLE001  # whatever an encoding raises
                answer = Answer(Code.FAILED, error=error)
                data = self._encoded(answer)
        try:
            if data:
                await self._store.finish(key, data, self._keep_s)
            elif answer.code is Code.INVALID_INPUT or answer.code.has_not_begun:
                await self._store.forget(key)
            else:
                await self._store.renew(key, 0.0)
        except Exception as error:  # noqa: BLE001  # the flow has run: its caller gets the answer
            _logger.warning("the answer of an idempotency key could not be stored: %r", error)
        return answer

    def _fingerprint(self, call: Call, served: ServedFlow) -> str:
        data = self._encoding.dumps([served.name, served.version, call.json or call.input])
        return hashlib.blake2b(data, digest_size=16).hexdigest()

    def _answer_of(self, key: str, record: Record, fingerprint: str, served: ServedFlow) -> Answer:
        if record.fingerprint != fingerprint:
            return Answer(Code.KEY_REUSED, error=KeyReused(key))
        if record.state == "running":
            return Answer(Code.KEY_IN_USE, error=KeyInUse(key), retry_after=ASK_AGAIN_S)
        if record.state == "lost":
            return Answer(Code.OUTCOME_UNKNOWN, error=OutcomeUnknown(served.name))
        return self._decoded(record.answer)

    def _encoded(self, answer: Answer) -> bytes:
        if answer.error is None:
            return self._encoding.dumps([answer.code.value, answer.value])
        return self._encoding.dumps([answer.code.value, describe(answer.error)])

    def _decoded(self, data: bytes) -> Answer:
        code, value = self._encoding.loads(data)
        if code == Code.OK:
            return Answer(Code.OK, value)
        return Answer(Code(code), error=rebuild(value))
