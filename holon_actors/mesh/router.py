"""`Router`: calls flows by name, wherever they are served.

This module is the public face. The actors in `node_link.py` keep the router's table of services up
to date, `caller.py` runs its calls, and `streams.py` its streams. A *hedge* is a second copy of a
slow call, sent to another node; the first result wins.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Unpack, overload

from holon_actors.actors import ActorSystem
from holon_actors.actors.kernel.component import Component
from holon_actors.errors import ConfigError
from holon_actors.flows.durations import Duration
from holon_actors.flows.inputs import NO_INPUT
from holon_actors.mesh.balancing import Balancer, BalancerSettings, StrategyName
from holon_actors.mesh.balancing.pool import check_strategy
from holon_actors.mesh.caller import Caller, CallState
from holon_actors.mesh.discovery.base import Discovery, check_discovery
from holon_actors.mesh.errors import MeshError, NoHealthyEndpoint, ServiceNotFound
from holon_actors.mesh.metrics import read_router
from holon_actors.mesh.node_link import CONNECT_S, start_discovery
from holon_actors.mesh.service_table import ServiceTable
from holon_actors.mesh.streams import stream
from holon_actors.mesh.views import described
from holon_actors.runtime import RetryBudget
from holon_actors.serving.lifecycle import Startable, SystemUser
from holon_actors.telemetry.metric_values import Readings
from holon_actors.telemetry.tracer import hop
from holon_actors.typed_values.units import to_seconds

if TYPE_CHECKING:
    from holon_transports.security import Curve

    from holon_actors.mesh.options import RoutingOptions


TIMEOUT_S = 30.0


class Router(SystemUser, Startable):
    """Sends calls to the nodes that serve a flow, and fails over to other nodes.

    Use it as `async with Router(discovery=...) as router:`. Inside the block the router knows the
    initial nodes.

    - `strategy`: the load-balancing strategy: "least-loaded", "peak-ewma", "round-robin", "random"
      or "consistent-hash".
    - `settings`: the limits of the balancer, for all services.
    - `retry_budget`: the share of a service's calls that may be retried.
    - `timeout`: the default timeout of a call, such as 30 or "30s".
    - `security`, `insecure`, `heartbeat`: as for `ActorSystem`. A dead node is detected within two
      heartbeats, but a congested link may be silent for 5 seconds.
    - `name`: the router's name, which must match the name in its key.
    - `system`: the actor system to use. By default the router starts and stops its own.

    Example:
        from holon_actors.mesh import MeshNode, Router, StaticDiscovery

        async with MeshNode("math", port=0, flows={"double": lambda x: 2 * x}) as node:
            async with Router(discovery=StaticDiscovery([node.endpoint])) as router:
                assert await router.call("double", 21) == 42
    """

    def __init__(
        self,
        *,
        discovery: Discovery,
        strategy: StrategyName = "least-loaded",
        settings: BalancerSettings | None = None,
        retry_budget: RetryBudget | None = None,
        timeout: Duration = TIMEOUT_S,
        security: Curve | None = None,
        insecure: bool = False,
        heartbeat: float = 1.0,
        name: str = "router",
        system: ActorSystem | None = None,
    ) -> None:
        check_strategy(strategy)
        check_discovery(discovery)
        self._discovery = discovery
        self._strategy = strategy
        self._settings = settings
        self._use_system(system, name, security=security, insecure=insecure, heartbeat=heartbeat)
        self._table = ServiceTable(self._make_balancer, retry_budget)
        self._caller = Caller(self.system, self._table, to_seconds("Router(timeout)", timeout))
        self._actor: Component | None = None

    def _make_balancer(self) -> Balancer:
        return Balancer(self._strategy, self._settings, rng=self.system.rng)

    # --- life ---

    async def start(self) -> None:
        """Discover the nodes. Returns once the initial nodes have responded, or failed to."""
        discovered = self.system.loop.create_future()
        self.system.add_metrics(self._read_metrics)
        self._actor = start_discovery(self.system, self._discovery, self._table, discovered)
        self._caller.actor = self._actor.ref
        try:
            await asyncio.wait([discovered], timeout=2 * CONNECT_S)
        except BaseException:
            await self.stop()
            raise

    async def stop(self) -> None:
        """Close the links to the nodes. Calls in flight raise `SystemNotRunning`."""
        self._caller.actor = None
        self.system.remove_metrics(self._read_metrics)
        await self._release_system(self._actor)

    def _read_metrics(self, readings: Readings) -> None:
        read_router(self._table, readings)

    # --- calls ---

    async def call(
        self,
        service: str,
        data: Any = NO_INPUT,
        *,
        timeout: Duration | None = None,
        version: str | None = None,
        hash_key: str | None = None,
        idempotency_key: str | None = None,
    ) -> Any:
        """Run a flow on `data` and return its result, or raise the flow's own error.

        `service` is the name of the flow, or `"calculator/add"` for the flow of one service.
        Without a `version`, the input decides. Calls with the same `hash_key` go to the same
        node, as far as its load allows. `timeout` is a duration; a calling flow propagates its
        remaining time.

        Calls with the same `idempotency_key` (and `hash_key`, if any) go to one node while it is
        healthy, whatever its load or zone, and run once there: duplicates get the first call's
        result. Unless the nodes share a store, a duplicate can run again after that node fails or
        stops. So can one from another router after nodes or weights change.

        A call that a node has not started is retried on another node. So is a call whose node was
        lost, unless the flow is not idempotent: then the call raises `OutcomeUnknown`.

        Raises `ServiceNotFound`, `NoHealthyEndpoint`, `ServiceOverloaded`, `CallTimeout`,
        `FlowInputError` and `CodecError`. The first four have `may_have_run`. May be awaited on any
        event loop.

        `ServiceNotFound` comes without a wait if calls have missed that name for five seconds. It
        also does if all nodes of a `StaticDiscovery` are up and unchanged. After a `CodecError`
        about a result, the flow has run.

        With an `idempotency_key`, inputs and results are limited to 1 GiB, and to a million
        elements per container.

        Without a `version`, these rules choose among the versions:

        - The version must have your input's parameters. If a node has several such versions, the
          last registered wins.
        - For a dict or list, a version with several parameters wins over a version with one,
          whatever the weights and health of their nodes.
        - If a node rejects the input's types or lacks its class, the router tries another version
          or node.
        - To choose among versions with different type hints, a node validates a copy of the input.
          So pass `version` with large inputs.
        """
        loop = self.system.loop
        if asyncio.get_running_loop() is not loop:
            coroutine = self.call(
                service,
                data,
                timeout=timeout,
                version=version,
                hash_key=hash_key,
                idempotency_key=idempotency_key,
            )
            return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(coroutine, loop))
        caller = self._caller
        timeout = None if timeout is None else to_seconds("timeout", timeout)

        def start(left_s: float | None) -> CallState:
            return caller.start(service, data, left_s, version, hash_key, idempotency_key)

        try:
            state = start(timeout)
        except NoHealthyEndpoint, ServiceNotFound:
            state = await caller.start_with_retries(start, timeout)
        with hop(f"call {service}"):
            return await caller.run(state)

    @overload
    async def hedge(
        self, service: str, data: Any = NO_INPUT, **options: Unpack[RoutingOptions]
    ) -> Any: ...
    @overload
    async def hedge(self, service: str, data: Any = NO_INPUT, **options: Any) -> Any: ...
    async def hedge(self, service: str, data: Any = NO_INPUT, **options: Any) -> Any:
        """Like `call`, but also calls a second node if the first takes longer than usual. The first
        result wins, and the other call is cancelled. `options` are those of `call`, except
        `idempotency_key`.

        Raises `ConfigError` for flows that are not idempotent. If only another version is not, it
        calls one node, unless you pass `version`.
        """
        return await hedged(self._caller, await self._start(service, data, **options))

    @overload
    def stream(
        self, service: str, data: Any = NO_INPUT, **options: Unpack[RoutingOptions]
    ) -> AsyncGenerator[Any]: ...
    @overload
    def stream(self, service: str, data: Any = NO_INPUT, **options: Any) -> AsyncGenerator[Any]: ...
    def stream(self, service: str, data: Any = NO_INPUT, **options: Any) -> AsyncGenerator[Any]:
        """Yield the items of a generator flow as they arrive. `options` are those of `call`, except
        `idempotency_key`; the timeout covers the whole stream.

        The flow stops after its last item, or when you close the stream, for example with `async
        with contextlib.aclosing(router.stream(...)) as items`. A slow reader applies backpressure
        to the flow. Raises the same errors as `call`.

        Items are copied, so a generator can refill one array.
        """
        return stream(self._caller, partial(self._start, service, data, **options))

    async def _start(
        self,
        service: str,
        data: Any,
        *,
        timeout: Duration | None = None,
        version: str | None = None,
        hash_key: str | None = None,
        plain: bool = False,  # this, `json` and `named` are for the command line
        json: str = "",
        named: bool = False,
    ) -> CallState:
        caller = self._caller
        timeout = None if timeout is None else to_seconds("timeout", timeout)

        def start(left_s: float | None) -> CallState:
            return caller.start(service, data, left_s, version, hash_key)

        state = await caller.start_with_retries(start, timeout)
        state.plain = plain
        state.json = json
        state.named = named
        return state

    def describe(self) -> list[dict[str, Any]]:
        """Return the services that nodes offer, with the state of their endpoints, as JSON."""
        return described(self._table, self.system.loop.time())


async def hedged(caller: Caller, state: CallState) -> Any:
    """Return the first result. Raises `ConfigError` for a flow that must run once only."""
    service = state.service
    if service.at_most_once:
        if any(offer.at_most_once for offer in service.best_offers(state.data).values()):
            raise ConfigError(f"hedge({state.name!r}): the flow is not idempotent")
        # A node may still choose a version that is not idempotent, so the call is not hedged.
        return await caller.run(state)
    loop = caller.system.loop
    first = loop.create_task(caller.run(state))
    tasks = [first]
    failure: BaseException | None = None
    try:
        await asyncio.wait(tasks, timeout=service.p95_s)
        nodes = () if first.done() else service.best_offers(state.data, state.rejected)
        if len(nodes) > 1 and caller.may_repeat(state):
            tried = [*state.tried, state.sent_to]
            tasks.append(loop.create_task(caller.run(replace(state, tried=tried, urls=[]))))
        while True:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                tasks.remove(task)
                error = task.exception()
                if error is None:
                    return task.result()
                # An attempt that had no effect must not hide one that may have run.
                if failure is None or not isinstance(error, MeshError) or error.may_have_run:
                    failure = error
                if not tasks:
                    raise failure
    finally:
        for task in tasks:
            task.cancel()
        # Nobody waits for the cancelled calls any more, so their errors are dropped.
        await asyncio.gather(*tasks, return_exceptions=True)
