"""`transact`: checks the asks of a transaction, and finds the way to their keys."""

from __future__ import annotations

import math
from collections.abc import Sequence
from functools import partial
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, cast, overload

from holon_actors.actors.errors import AskDeadlock
from holon_actors.actors.kernel.message import MessageTo, wire_name
from holon_actors.actors.kernel.ref import RefTo, WrappedRef
from holon_actors.actors.kernel.running import owns_current_message, running_handler
from holon_actors.actors.keyed.host import Host
from holon_actors.actors.keyed.repeated_asks import check_id
from holon_actors.actors.keyed.router import KeyRef
from holon_actors.actors.keyed.stored_messages import Enlist
from holon_actors.errors import ConfigError
from holon_actors.flows.probe import Recorder, active_probe
from holon_actors.persistence.codec import request_digest, values, wire_digest
from holon_actors.persistence.codec.values import allow_reply
from holon_actors.persistence.rows import pack
from holon_actors.stored.core.joint import plan_parts
from holon_actors.stored.entity_ref import ASK_TIMEOUT_S, EntityRef
from holon_actors.stored.handler_checks import check_is_message
from holon_actors.stored.joint.attempts import Attempts, WaitsOut, explain_no_replies
from holon_actors.stored.references import load_with_refs
from holon_actors.stored.stored_ref import StoredRef, UnboundRef
from holon_actors.telemetry.application_spans import innermost_span
from holon_actors.typed_values.setting_checks import Duration

if TYPE_CHECKING:
    from holon_actors.stored.for_engines.calls import Calls
    from holon_actors.stored.turns.instance import Instance

# A reference to an actor of the class `K`, and a message whose reply is an `R`.
type Ask[K, R] = tuple[RefTo[K] | EntityRef[K], MessageTo[K, R]]
type AnyAsk = tuple[RefTo | EntityRef, object]

_ASKS_MAX = 100


# fmt: off
@overload
async def transact[KA, KB, A = Any, B = Any](
    a: Ask[KA, A], b: Ask[KB, B],
    /, *, id: str | None = None, timeout: Duration | None = None,
) -> tuple[A, B]: ...
@overload
async def transact[KA, KB, KC, A = Any, B = Any, C = Any](
    a: Ask[KA, A], b: Ask[KB, B], c: Ask[KC, C],
    /, *, id: str | None = None, timeout: Duration | None = None,
) -> tuple[A, B, C]: ...
@overload
async def transact[KA, KB, KC, KD, A = Any, B = Any, C = Any, D = Any](
    a: Ask[KA, A], b: Ask[KB, B], c: Ask[KC, C], d: Ask[KD, D],
    /, *, id: str | None = None, timeout: Duration | None = None,
) -> tuple[A, B, C, D]: ...
@overload
async def transact[KA, KB, KC, KD, KE, A = Any, B = Any, C = Any, D = Any, E = Any](
    a: Ask[KA, A], b: Ask[KB, B], c: Ask[KC, C], d: Ask[KD, D], e: Ask[KE, E],
    /, *, id: str | None = None, timeout: Duration | None = None,
) -> tuple[A, B, C, D, E]: ...
@overload
async def transact[KA, KB, KC, KD, KE, KF, A = Any, B = Any, C = Any, D = Any, E = Any, F = Any](
    a: Ask[KA, A], b: Ask[KB, B], c: Ask[KC, C], d: Ask[KD, D], e: Ask[KE, E], f: Ask[KF, F],
    /, *, id: str | None = None, timeout: Duration | None = None,
) -> tuple[A, B, C, D, E, F]: ...
@overload
async def transact[K, A = Any](
    *asks: Ask[K, A], id: str | None = None, timeout: Duration | None = None,
) -> tuple[A, ...]: ...
# This is for mixed lists. It needs seven asks, so that a mistake in a shorter call cannot reach it.
@overload
async def transact(
    a: AnyAsk, b: AnyAsk, c: AnyAsk, d: AnyAsk, e: AnyAsk, f: AnyAsk, g: AnyAsk, /, *asks: AnyAsk,
    id: str | None = None, timeout: Duration | None = None,
) -> tuple[Any, ...]: ...
# fmt: on
async def transact(*asks: Any, id: str | None = None, timeout: Duration | None = None) -> Any:  # noqa: A002
    """Ask several stored actors, and store the changes of all of them or of none.

    Each of up to 100 asks is a reference and a message. The result has the replies, in that order.
    If a handler raises, so does this, and no key has changed. `id` and `timeout` are as for
    `StoredRef.ask`. In a durable function, a transaction is one step.

    The handlers have to be plain `def`s, which may run more than once. The manual has the
    [rules](../transact.md) and [errors](../transact-details.md#errors).

    Example:
        from dataclasses import dataclass
        from holon_actors import ActorSystem, StoredActor, handler, transact

        @dataclass
        class Balance:
            cents: int = 100

        class Wallet(StoredActor[Balance]):
            @handler
            def add(self, cents: int) -> int:
                self.state.cents += cents
                return self.state.cents

        async with ActorSystem("bank") as system:
            system.cluster.host(Wallet, store=":memory:")
            ada, bob = system.cluster.ref(Wallet, "ada"), system.cluster.ref(Wallet, "bob")
            assert await transact((ada, Wallet.add(-5)), (bob, Wallet.add(5))) == (95, 105)
    """
    if len(asks) > _ASKS_MAX:
        raise ConfigError(f"transact: takes up to {_ASKS_MAX} asks, and not {len(asks)}")
    if not asks:
        return ()
    call = _Call([*map(_check_ask, asks)], "" if id is None else check_id("transact", id), timeout)
    return await call.run()


def _check_ask(ask: Any) -> tuple[StoredRef | EntityRef, Any]:
    pair: tuple[Any, ...] = ask if isinstance(ask, tuple) and len(ask) == 2 else (None, None)
    ref, message = pair
    if isinstance(ref, WrappedRef):
        ref = ref.ref
    if not isinstance(ref, StoredRef | EntityRef):
        given = type(ask if ref is None else ref).__name__
        raise ConfigError(
            f"transact: expected pairs of a stored actor's reference and a message, and not a"
            f' {given}, as in transact((Wallet.ref("ada"), Wallet.debit(5)), ...)'
        )
    if not isinstance(ref, EntityRef):
        check_is_message("transact", message, "Wallet.debit(5)")
    allow_reply(message.__class__)
    return ref, message


class _Call:
    """One call of `transact`. An empty `ask_id` stands for none."""

    def __init__(
        self,
        asks: Sequence[tuple[StoredRef | EntityRef, Any]],
        ask_id: str,
        timeout: Duration | None,
    ) -> None:
        self._refs = [ref for ref, _ in asks]
        self._messages = [message for _, message in asks]
        self._id = ask_id
        self._timeout = timeout

    async def run(self) -> tuple[Any, ...]:
        unbound = [ref for ref in self._refs if isinstance(ref, UnboundRef | EntityRef)]
        if not unbound:
            return await self._run_outside_of_job(None)
        recorder = active_probe.get()
        if isinstance(recorder, Recorder):
            # The digest of a step's input ignores the classes, so their names are a part of it.
            names = [
                [ref._type_name, ref.key, wire_name(type(message))]
                for ref, message in zip(self._refs, self._messages, strict=True)
            ]
            return tuple(await recorder.step_for_key("transact", names, self._messages, self._step))
        engine = unbound[0]._engine
        if engine is None:
            return await self._run_outside_of_job(None)
        calls: Calls = engine._stored_calls
        run = partial(self._run_outside_of_job, calls)
        return await calls.run(self._messages[0], run, is_ask=True)

    async def _run_outside_of_job(self, calls: Calls | None) -> tuple[Any, ...]:
        bound = [ref._bind_open() for ref in self._refs]
        for ref, message in zip(bound, self._messages, strict=True):
            host = ref._router.own_host
            if host is not None:
                _check_not_own_key(host, ref, message)
        request = Enlist([], self._id, has_callers_id=bool(self._id), is_writing=bool(self._id))
        request.needs_id_to_write = not self._id and _is_in_repeatable_handler()
        if not [ref for ref in self._refs if isinstance(ref, EntityRef)]:
            return await self._ask(bound, request, self._timeout, None)
        from holon_actors.stored.callers.entity_asks import prepare_transaction  # noqa: PLC0415  # An engine has loaded it.

        assert calls is not None
        timeout = ASK_TIMEOUT_S if self._timeout is None else self._timeout
        waits_out = await prepare_transaction(calls, bound, request, timeout)
        return await self._ask(bound, request, timeout, waits_out)

    async def _step(self, _class_name: str) -> list[Any]:
        from holon_actors.stored.for_engines.calls import StepCall  # noqa: PLC0415  # An engine has loaded it.

        bound = [ref._bind_open() for ref in self._refs]
        step = StepCall(bound[0])
        request = Enlist([], self._id or step.key, step.job_id, is_writing=True)
        if self._id:
            request.has_callers_id = True
        else:
            request.seed = step.key
        timeout = math.inf if self._timeout is None else self._timeout
        return [*await step.without_slot(self._ask(bound, request, timeout, step.waits_out))]

    async def _ask(
        self,
        bound: Sequence[KeyRef],
        request: Enlist,
        timeout: Duration | None,
        waits_out: WaitsOut | None,
    ) -> tuple[Any, ...]:
        """Give a request its messages, and return the replies."""
        messages = self._messages
        keys = [(ref._router.name, ref._key) for ref in bound]
        dumped = [
            (*key, values.dump_command(sent)) for key, sent in zip(keys, messages, strict=True)
        ]
        parts, positions = plan_parts(dumped)
        request.parts = [[*part] for part in parts]
        request.byte_count = sum([len(data) for _, _, data in dumped])
        if request.has_callers_id:
            # The bytes of a message may differ between two processes, as those of a set do.
            digests = [(*keys[at], _digest(messages[at])) for at in positions]
            request.digest = blake2b(pack(*digests), digest_size=16).digest()
        span = innermost_span()
        request.trace = None if span is None else span._parts()
        refs_by_key = dict(zip(keys, bound, strict=True))
        refs = [refs_by_key[part.name, part.key] for part in parts]
        data = await Attempts(refs, request, messages, timeout, waits_out).run()
        replies: list[Any] = [None] * len(messages)
        try:
            for position, reply in zip(positions, data, strict=True):
                replies[position] = _load_reply(self._refs[position], reply)
        except Exception as cause:  # Decoding runs the user's constructors.
            reason = f"has taken effect, but a reply cannot be read: {cause}"
            raise explain_no_replies(request.id, reason) from cause
        return tuple(replies)


def _check_not_own_key(host: Host, ref: KeyRef, message: object) -> None:
    try:
        host.check_not_asking_itself(ref._key, message)
    except AskDeadlock as error:
        text = (
            f"a handler of {ref.address} names its own key in a transaction, which would deadlock;"
            " call transact outside of it, as in a job, or change the state and use self.send"
        )
        error.args = (text,)
        raise


def _is_in_repeatable_handler() -> bool:
    """Return whether the running code is of a reminder, a stored message or an ask with an id."""
    (cell,) = running_handler.get() or (None,)
    if cell is None or cell.state_guard is None or not owns_current_message(cell):
        return False
    return cast("Instance", cell.state_guard).transactions.strict_turn is not None


def _digest(message: object) -> bytes:
    return request_digest(message) or wire_digest(message)


def _load_reply(ref: StoredRef | EntityRef, data: bytes) -> Any:
    by_name = isinstance(ref._actor_class, str)
    if isinstance(ref, EntityRef):
        return load_with_refs(data, ref._engine, by_name=by_name)
    return values.load_reply(data, by_name=by_name)
