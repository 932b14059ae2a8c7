"""Lets the code of a durable engine call the stored actors of its store, by `Order.ref(key)`.

The engine is a client of their hosts, unless its own actor system is one. In a durable function an
ask is a *step*, whose result is recorded. It has the step's idempotency key as its id, so it counts
once, however often the step runs.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from contextvars import ContextVar
from functools import cache, partial
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from holon_actors.actors.errors import ActorNotFound
from holon_actors.actors.kernel.current_system import find_system_of_actor
from holon_actors.actors.keyed.lanes.caller import LaneCaller
from holon_actors.actors.keyed.repeated_asks import ask_with_id
from holon_actors.actors.keyed.router import KeyRef
from holon_actors.actors.keyed.stored_ref import UnboundRef, make_bound_ref
from holon_actors.durable.connection import current_engine
from holon_actors.durable.entities import EntityRef, allow_reply
from holon_actors.durable.errors import StoreUnavailable
from holon_actors.durable.replay import mark_as_message
from holon_actors.durable.stored.roster_rows import StoredHostListing, read_entries
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow, active_probe, flow
from holon_actors.flows.calling.engine_hooks import internal
from holon_actors.flows.probe import Recorder
from holon_actors.flows.running import current_step
from holon_actors.storage.store import Store
from holon_actors.typed_values.setting_checks import Duration

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem

_HOST_WAIT_S = 30.0  # A step waits so long for a name without a host, as it does for an entity.
_OUTAGE_BACKOFF_S = 1.0
_CLOSE_S = 2.0


class _StepOptions(NamedTuple):
    """What an ask has besides its message. It must not be a part of the step's input."""

    ref: UnboundRef
    timeout: Duration | None
    id: str | None


_step_options: ContextVar[_StepOptions] = ContextVar("holon_stored_step")


class EngineCalls:
    """The calls of one engine. `find_system` returns the actor system whose links they use."""

    def __init__(self, store: Store, find_system: Callable[[], ActorSystem | None]) -> None:
        self._store = store
        self._find_system = find_system
        self._caller: LaneCaller | None = None

    def bind(self, ref: UnboundRef) -> KeyRef:
        """Return the reference for a call that is no step. Raises `ConfigError`."""
        if isinstance(active_probe.get(), Recorder):
            raise ConfigError(
                f"{ref._type_name}.ref({ref.key!r:.80}): a durable function can only await `ask`,"
                " as each replay would repeat any other call; make that call within a step"
            )
        system = self._find_system() or ref.system
        for member in (system, find_system_of_actor()):
            if member is not None and _is_host_or_member(member, ref._type_name):
                return cast("KeyRef", member.cluster.ref(ref._actor_class, ref.key))
        caller = self._caller
        if caller is None or caller.system is not system:
            caller = system._from_loop(self._open_caller, system)
        return make_bound_ref(caller.find_router(ref._type_name), ref._actor_class, ref.key)

    def _open_caller(self, system: ActorSystem) -> LaneCaller:
        if self._caller is None or self._caller.system is not system:
            origin = partial(StoredHostListing, self._store)
            self._caller = LaneCaller(system, origin, is_guest=True)
        return self._caller

    async def ask(
        self,
        ref: UnboundRef,
        message: Any,
        timeout: Duration | None,
        id: str | None = None,  # noqa: A002
        **options: Any,
    ) -> Any:
        """See `StoredRef`."""
        if not isinstance(active_probe.get(), Recorder):
            return await self.bind(ref).ask(message, timeout, id=id, **options)
        allow_reply(message.__class__)
        _step_options.set(_StepOptions(ref, timeout, id))
        # The step is that of an entity, so a job continues if the class changes between the two.
        step = _make_step(ref._type_name)
        return await step(EntityRef(ref._type_name, ref.key), type(message).__name__, message)

    async def run_step(self, message: Any) -> Any:
        """Ask until the key has replied, for as long as the store lists a host of its name."""
        options = _step_options.get()
        ref = self.bind(options.ref)
        loop = asyncio.get_running_loop()
        asking = loop.create_task(self._ask_through_outages(ref, message, options))
        try:
            while not (await asyncio.wait([asking], timeout=_HOST_WAIT_S))[0]:
                await self._check_hosted(ref)
        finally:
            asking.cancel()
        return asking.result()

    async def _ask_through_outages(self, ref: KeyRef, message: Any, options: _StepOptions) -> Any:
        step = current_step.get()
        assert step is not None
        assert step.key is not None
        ask_id = step.key if options.id is None else options.id
        seed = step.key if options.id is None else ""
        timeout = math.inf if options.timeout is None else options.timeout
        while True:
            try:
                return await ask_with_id(ref, message, timeout, None, ask_id, step.job_id, seed)
            except StoreUnavailable:
                if options.timeout is not None:
                    raise
            await asyncio.sleep(_OUTAGE_BACKOFF_S)

    async def _check_hosted(self, ref: KeyRef) -> None:
        try:
            entries = await read_entries(self._store)
        except StoreUnavailable:
            return
        has_route = ref._router.routes[ref._shard] is not None
        if not (has_route or any(ref._type_name in entry.names for entry in entries)):
            error = ActorNotFound(ref.address)
            error.args = (f"the store of this engine lists no host of {ref._type_name}",)
            raise error

    async def close(self) -> None:
        """Deliver the tells of steps, and make no further call over the present links."""
        caller = self._caller
        self._caller = None
        if caller is not None and caller.loop is asyncio.get_running_loop():
            await caller.close(_CLOSE_S)


def _is_host_or_member(system: ActorSystem, name: str) -> bool:
    """Return whether a system reaches a name by itself."""
    entry = None if system._keyed is None else system._keyed.names.get(name)
    return entry is not None and (entry.host is not None or bool(entry.ownership.hosts))


@cache
def _make_step(name: str) -> Flow[Any, Any]:
    async def run(ref: EntityRef, kind: str, message: Any) -> Any:
        return await current_engine.get()._stored_calls.run_step(message)

    step: Flow[Any, Any] = flow(internal(run), name=f"{name}.ask", isolation="loop")
    mark_as_message(step)
    return step
