"""What the ask of an `EntityRef` adds to that of any stored actor, which is in `asking`.

- Its message, its reply and its error are stored values, which `turns/encoded_asks` handles on the
  host. So an error keeps its class, and a caller by name needs none of the classes.
- Without an id, it counts once through a *token*: a random key for the row in which the host stores
  its reply, if the handler has changed anything.
- It fails at once without a host, and waits through an outage of the store.
- It comes after the messages that earlier handlers of the asking entity have sent.
"""

import math
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from holon_actors.actors.errors import AskDeadlock, AskTimeout, NodeUnreachable
from holon_actors.actors.keyed.repeated_asks import INTERRUPTIONS, ask_with_id
from holon_actors.actors.keyed.router import KeyRef
from holon_actors.actors.keyed.send_order import begin_send
from holon_actors.actors.keyed.stored_messages import AskWithId, EncodedAsk, Transact
from holon_actors.flows.durations import Duration, seconds_of
from holon_actors.flows.probe import Recorder, active_probe
from holon_actors.persistence.codec import load_error, values
from holon_actors.persistence.codec.values import allow_reply
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.errors import StoreUnavailable
from holon_actors.persistence.rows import Name, entity_layouts
from holon_actors.stored.callers.asking import ask_for_step, ask_through_engine
from holon_actors.stored.entity_ref import ASK_TIMEOUT_S, EntityRef
from holon_actors.stored.for_engines.calls import Calls, explain_no_host, get_calls
from holon_actors.stored.references import load_with_refs
from holon_actors.stored.turns.observing import find_running_instance
from holon_actors.telemetry.application_spans import innermost_span
from holon_actors.typed_values.setting_checks import checked_text

if TYPE_CHECKING:
    from holon_actors.stored.hosting.name_host import NameHost
    from holon_actors.stored.turns.instance import Instance

_TOKEN_S = 60.0  # The row of a token outlasts the timeout of its ask by this much,
_TOKEN_MAX_S = 7 * 86_400.0  # and lasts this long without a timeout.
_NO_ID = "-"  # An ask with a token has this as its id, which the host ignores.


def ask_entity(
    ref: EntityRef,
    message: Any,
    timeout: Duration | None,
    ask_id: str | None,
    sender: list[str] | None,
) -> Awaitable[Any]:
    """See `EntityRef.ask`. `sender` has the name and the key of the entity that asks."""
    if timeout is ASK_TIMEOUT_S:
        is_step = isinstance(active_probe.get(), Recorder)
        timeout_s = math.inf if is_step else float(ASK_TIMEOUT_S)
    elif timeout is None or timeout == math.inf:
        timeout_s = math.inf
    else:
        timeout_s = seconds_of("ask(timeout)", timeout)
    if ask_id is not None:
        ask_id = checked_text("ask(id)", ask_id)
    allow_reply(message.__class__)
    ask = _EntityAsk(ref, message, timeout_s, ask_id, sender)
    return ask_through_engine(ref, message, ask.run, ask.run_in_step)


async def prepare_transaction(
    calls: Calls, targets: Sequence[KeyRef], request: Transact, timeout: Duration
) -> Callable[[Exception], bool]:
    """Give a transaction with an entity the rules of its ask. Return what it waits out."""
    asking = find_running_instance()
    for target in targets:
        await _check_hosted(calls, target)
        if asking is not None:
            await _follow_sends_of(asking, Name(target._router.name, target._key), target)
    if not request.id:
        timeout_s = math.inf if timeout == math.inf else seconds_of("transact(timeout)", timeout)
        request.id = f"holon.{calls.caller.connection.rng.getrandbits(128):x}"
        request.id_s = _find_token_lifetime(timeout_s)
    return partial(_is_temporary, targets[0])


def _find_token_lifetime(timeout_s: float) -> float:
    return min(timeout_s + _TOKEN_S, _TOKEN_MAX_S)


def _get_clock_of_host(target: KeyRef) -> StoreConnection | None:
    """Return the connection of this system's host, which is quicker to find than the caller's."""
    host = target._router.own_host
    if host is None or host.states is None:
        return None
    connection = cast("NameHost", host.states).connection
    return connection if connection.knows_clock else None


async def _read_clock(connection: StoreConnection) -> StoreConnection:
    """Return a connection once it knows the store's time, which each read shows."""
    if not connection.knows_clock:
        async with connection.time_limit():
            await connection.read([])
    return connection


def _is_temporary(target: KeyRef, error: Exception) -> bool:
    return isinstance(error, (*INTERRUPTIONS, StoreUnavailable)) and not target._router.is_closed


def _plan_repeat(encoded: EncodedAsk, target: KeyRef, error: Exception) -> bool:
    """Note that an attempt has failed, and return whether a further one is of use."""
    encoded.is_repeated = True
    return _is_temporary(target, error)


async def _check_hosted(calls: Calls, target: KeyRef) -> None:
    router = target._router
    if router.routes[target._shard] is None and not await calls.has_host(router.name):
        raise _explain_no_host(target)


def _explain_no_host(target: KeyRef) -> Exception:
    name = target._router.name
    return explain_no_host(name, target._key, f"no running engine hosts the stored actor {name!r}")


async def _follow_sends_of(asking: Instance, recipient: Name, target: KeyRef) -> float:
    """Let an ask come after the messages that earlier handlers of its entity have sent.

    Return the time of the last one, or 0 if the ask need not wait.
    """
    sent_at = asking.key.writes.rows.head.sent_at
    if not sent_at or asking.has_followed(recipient, sent_at):
        return 0.0
    await asking.wait_for_earlier_turns()
    end_send = begin_send((target._router.name, target._key))
    end_send(sent_at)  # They now count as sends of the running task.
    return sent_at


@dataclass(slots=True, eq=False, repr=False)
class _EntityAsk:
    """One call of `ask`."""

    _ref: EntityRef
    _message: Any
    _timeout_s: float
    _id: str | None
    _sender: list[str] | None

    async def run_in_step(self, _class_name: str) -> Any:
        """Ask with the id of the running step, unless the caller has given one."""
        encoded = self._encode()
        try:
            reply = await ask_for_step(self._ref._bind_open(), encoded, self._timeout_s, self._id)
        except AskTimeout as error:
            raise self._explain_timeout(error) from None
        return self._read_reply(get_calls(self._ref._engine), reply)

    async def run(self) -> Any:
        """Ask with a token, unless the caller has given an id."""
        encoded = self._encode()
        calls = get_calls(self._ref._engine)
        target = calls.bind_entity(self._ref)
        asking = find_running_instance()
        if asking is not None:
            self._check_not_own_key(asking, target)
        if target._router.routes[target._shard] is None:  # This test saves most asks a call.
            await _check_hosted(calls, target)
        if self._id is None:
            clock = _get_clock_of_host(target) or await _read_clock(calls.caller.connection)
            expires_at = clock.in_seconds(_find_token_lifetime(self._timeout_s))
            encoded.token = entity_layouts.mark_until(expires_at, clock.new_row_version())
        sent_at = 0.0
        if asking is not None:
            sent_at = await _follow_sends_of(asking, self._ref._name, target)
        request = AskWithId(self._id or _NO_ID, encoded)
        plan_repeat = partial(_plan_repeat, encoded, target)
        try:
            reply = await ask_with_id(target, request, self._timeout_s, None, plan_repeat)
        except AskTimeout as error:
            raise self._explain_timeout(error) from None
        except NodeUnreachable:
            if target._router.is_closed:
                raise _explain_no_host(target) from None
            raise
        if asking is not None and sent_at:
            asking.note_followed(self._ref._name, sent_at)
        return self._read_reply(calls, reply)

    def _encode(self) -> EncodedAsk:
        span = innermost_span()
        trace = None if span is None else span._parts()
        return EncodedAsk(values.dump_command(self._message), self._sender, trace)

    def _read_reply(self, calls: Calls, reply: bytes | list[bytes]) -> Any:
        if isinstance(reply, list):  # The handler has raised.
            raise load_error(reply[0])
        is_from_name = isinstance(self._ref._actor_class, str)
        return load_with_refs(reply, calls.engine, by_name=is_from_name)

    def _check_not_own_key(self, asking: Instance, target: KeyRef) -> None:
        name = self._ref._name
        # A key of another store may have the same name.
        is_own_key = asking.key.name == name and asking.key.hosted.host is target._router.own_host
        if is_own_key and asking.waits_for_this_code():
            error = AskDeadlock(name, type(self._message).__name__)
            error.args = (
                f"{name} asked itself {error.message_type}, which would deadlock; use self.send",
            )
            raise error

    def _explain_timeout(self, cause: AskTimeout) -> AskTimeout:
        if cause.message_type != EncodedAsk.__name__:
            return cause
        name = self._ref._name
        kind = type(self._message).__name__
        error = AskTimeout(name, kind, self._timeout_s, cause.depth, cause.doing)
        summary = f"{name} did not reply to {kind} within {self._timeout_s:g} s"
        error.args = (f"{summary} ({cause.doing}); it may still be applied",)
        return error
