"""Stores the message of a caller's `send`, for each kind of reference. No host takes part.

The write puts the message into the key's inbox, and is applied only if its id has no row yet. A
host finds it through the store's notification, or with its next poll.

The reference and the running code decide how a send reaches the store. An `UnboundRef` is only a
name and a key. One from `engine.ref` has its *own* engine, and any other uses that of the running
code, if there is one. The first of these cases applies:

1. With `connection=`, the send is *staged* in the application's transaction.
2. In a durable function, which has a `Recorder`, an unbound reference makes it a *step* of the job.
3. A reference with an engine writes to that engine's store.
4. Any other writes to the store that its router knows for the name.

Only a step and a reference with its own engine may omit the id.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, cast

from holon_actors.actors.kernel.asks.loop_asks import start_on_system_loop
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.keyed import open_test
from holon_actors.actors.keyed.addresses import check_key, encode_name
from holon_actors.actors.keyed.lanes.router import ClientRouter
from holon_actors.actors.keyed.router import KeyRef, Router
from holon_actors.actors.keyed.send_order import begin_send
from holon_actors.errors import ConfigError
from holon_actors.flows.probe import Recorder, active_probe
from holon_actors.flows.running import current_step, get_origin
from holon_actors.persistence.codec import request_digest, values, wire_digest
from holon_actors.persistence.connection import StoreConnection, connect
from holon_actors.persistence.rows import StagedSend, Stored, UsedId, entity_layouts, keys
from holon_actors.stored.core.ids import reused
from holon_actors.stored.entity_ref import EntityRef
from holon_actors.stored.for_engines.calls import Calls, get_calls, record_step
from holon_actors.stored.inbox.messages import digest_of
from holon_actors.stored.references import name_recipient
from holon_actors.stored.stored_ref import StoredRef, UnboundRef
from holon_actors.telemetry.application_spans import innermost_span
from holon_actors.typed_values.setting_checks import checked_text

# A host recognizes exactly this value, and then keeps the id as long as the recipient's class says.
# So it has to equal the constant of this name in `core.work_turns`.
_DEFAULT_RETENTION_S = 7 * 86_400.0


def send_to_stored_ref(
    ref: StoredRef, message: Any, sender: ActorRef[Any] | None, send_id: str | None, connection: Any
) -> Coroutine[Any, Any, None]:
    """See `StoredRef.send`. This is no `async def`, for the reason that `_Send.track` gives."""
    has_own_engine = isinstance(ref, UnboundRef) and ref.own_engine is not None
    is_step = isinstance(ref, UnboundRef) and isinstance(active_probe.get(), Recorder)
    if connection is not None and not has_own_engine:
        raise ConfigError("send(connection=...): get the reference from DurableEngine.ref")
    if send_id is None and not (has_own_engine or is_step):
        return _send_to_plain_actor(ref, message, sender)
    if sender is not None:
        raise ConfigError("send(sender=...): a stored message has no sender; pass id= by keyword")
    if isinstance(ref, UnboundRef) and (is_step or ref._engine is not None):
        return send_through_engine(ref, message, send_id, connection)
    send = _Send(ref, message, send_id)
    return send.track(lambda: _store_through_router(ref._bind_open(), send))


async def _send_to_plain_actor(ref: StoredRef, message: Any, sender: ActorRef[Any] | None) -> None:
    """Put a message without an id into the mailbox. Raises `ConfigError` for a stored actor."""
    # A reference that was made from a name may be that of a keyed actor that is not stored.
    is_bound_by_name = not isinstance(ref, UnboundRef) and isinstance(ref._actor_class, str)
    if not is_bound_by_name or _is_stored(ref._router):
        raise ConfigError(
            f"send to {ref._type_name} stores its message, and so needs an id=; to reach only the"
            " mailbox, use tell or ask"
        )
    await ref._send_to_mailbox(message, sender)


def _is_stored(router: Router) -> bool:
    """Return whether a caller knows that a name is that of a stored actor."""
    if isinstance(router, ClientRouter):
        return router.caller.store is not None
    if router.own_host is not None:
        return router.own_host.states is not None
    hosts = router.system._keyed_actors.names[router.name].ownership.hosts
    # Only the host of a stored actor registers with a store.
    return any(peer.position.registration for peer in hosts.values())


def send_through_engine(
    ref: EntityRef | UnboundRef, message: Any, send_id: str | None, connection: Any
) -> Coroutine[Any, Any, None]:
    """See `StoredRef.send`, for a reference that uses an engine."""
    send = _Send(ref, message, send_id)
    engine = ref._engine
    recorder = active_probe.get()
    if connection is None and isinstance(recorder, Recorder):
        run_step = partial(send.store_in_step, engine)
        return send.track(lambda: record_step(recorder, "send", ref, message, run_step))
    calls = get_calls(engine)
    if connection is not None and calls.caller.driver is None:  # A test's driver stages nothing.
        return send.stage(calls, connection)
    store = partial(send.store_through_engine, calls)
    return send.track(lambda: calls.run(message, store, is_ask=False))


class _Send:
    """One call of `send`. The constructor raises `ConfigError`."""

    def __init__(self, ref: EntityRef | StoredRef, message: Any, send_id: str | None) -> None:
        self._name, self._class_version = name_recipient(ref, message)
        check_key(self._name.key)
        self._message = message
        self._id = None if send_id is None else checked_text("send(id)", send_id)
        # This is the store's time of the message. A replay, or a call that fails, never learns it.
        self._sent_at = math.inf

    def track(self, call: Callable[[], Awaitable[Any]]) -> Coroutine[Any, Any, None]:
        """Have the running task's later asks wait for this send. Return what awaits `call`.

        The first part cannot wait for the coroutine, which `gather` would run in another task.
        """
        end_send = begin_send((encode_name(self._name.type), self._name.key))

        async def send() -> None:
            try:
                await call()
            finally:
                end_send(self._sent_at)

        return send()

    def _encode(self) -> Stored:
        stored = Stored(
            values.dump_command(self._message), sent_at=0.0, version=self._class_version
        )
        span = innermost_span()
        if span is not None:
            stored.trace = span._parts()
        return stored

    def _make_id_row(self, job_id: str | None = None) -> UsedId:
        """Return the row for the id, whose digests tell a repeated message from another one."""
        if self._id is None:
            return UsedId(digest=b"", reply=None)
        return UsedId(
            digest=digest_of(self._message),
            reply=None,
            job=job_id,
            wire_digest=wire_digest(self._message),
            request_digest=request_digest(self._message),
        )

    async def stage(self, calls: Calls, connection: Any) -> None:
        """Make the send a part of the application's transaction."""
        used = self._make_id_row()
        staged = StagedSend(
            type=self._name.type,
            key=self._name.key,
            message=self._encode().packed(),
            id=self._id,
            digest=used.digest,
            retention_s=calls.caller.retention_s,
            wire_digest=used.wire_digest,
            request_digest=used.request_digest,
        )
        await calls.caller.stage(connection, [staged])

    async def store_through_engine(self, calls: Calls) -> None:
        """Store the message in the store of an engine."""
        if get_origin().record is not None:
            # The sender handles a record from a broker. It acknowledges that, so nothing else would
            # show that no host takes the message.
            await calls.warn_if_unhosted(encode_name(self._name.type))
        await self.store(calls.caller.connection, calls.caller.retention_s)

    async def store(self, connection: StoreConnection, retention_s: float) -> None:
        """Store the message, unless its id has been used."""
        async with connection.time_limit(self._id):
            await self._write(connection, self._id, self._make_id_row(), retention_s)

    async def store_in_step(self, engine: object, class_name: str) -> None:
        """Like `store`, for the running step, which waits for the store without a limit.

        `class_name` is the name by which the job knows the class of the message.
        """
        step = current_step.get()
        assert step is not None
        caller = get_calls(engine).caller
        used = self._make_id_row(step.job_id)
        if self._id is None:
            # The step's key serves as the id, so no other message can have it. The other digests
            # are left out, as a deploy may change them between two attempts.
            used = UsedId(digest_of(self._message, class_name), reply=None, job=step.job_id)
        await self._write(caller.connection, self._id or step.key, used, caller.retention_s)

    async def _write(
        self, connection: StoreConnection, send_id: str | None, used: UsedId, retention_s: float
    ) -> None:
        """Write the message once. Raises `KeyReused` if another message has used the id."""
        stored = self._encode()
        id_ranges = [] if send_id is None else [keys.only(self._name.id_key(send_id))]
        while True:
            # Even without an id, this read is needed for the store's time, which orders the inbox.
            snapshot = await connection.read(id_ranges)
            self._sent_at = stored.sent_at = connection.ordered(snapshot.now)
            if send_id is not None and snapshot.rows[0]:
                first_use = UsedId.of(snapshot.rows[0][0].value)
                if not first_use.is_for(used.digest, used.wire_digest, used.request_digest):
                    raise reused(send_id)
                return
            row_version = connection.new_row_version()
            write = entity_layouts.send_write(
                self._name, stored, send_id, used, row_version, retention_s
            )
            is_applied = await connection.write(write)
            # Without an id, only an earlier commit of this same write can have been in its way.
            # With one, the next read shows which message has taken the id.
            if is_applied or send_id is None:
                return


async def _store_through_router(ref: KeyRef, send: _Send) -> None:
    if asyncio.get_running_loop() is not ref.system.loop:
        await start_on_system_loop(ref, _store_through_router, ref, send)
        return
    await send.store(_find_connection(ref._router), _DEFAULT_RETENTION_S)


def _find_connection(router: Router) -> StoreConnection:
    """Return the connection of a client or a host to the store of a name. Raises `ConfigError`."""
    stores: set[Any]
    if isinstance(router, ClientRouter):
        stores = {router.caller.store} - {None}
    elif router.own_host is not None:
        stores = {router.own_host.states} - {None}
    elif open_test.hosts is not None:
        return connect(open_test.hosts.store)
    else:
        # This node does not host the name, but may host another name on the same store.
        keyed = router.system._keyed_actors
        hosts = keyed.names[router.name].ownership.hosts.values()
        store_ids = {peer.position.store_id for peer in hosts}
        store_ids.discard(b"")  # A host has this until it has reached its store.
        own_names: list[Any] = keyed.list_states()
        # While no id is known, each store of this node matches.
        stores = {own.store for own in own_names if store_ids <= {own.store_id}}
    if len(stores) != 1:
        raise ConfigError(
            f"send stores its message, and this caller does not have the store of {router.name};"
            " use ClusterClient(store=...) or engine.ref, or else tell or ask"
        )
    # The types of `actors` omit the connection, as that package imports no storage.
    store: Any = stores.pop()
    return cast("StoreConnection", store.connection)
