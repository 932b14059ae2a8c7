"""Talks to one node of a mesh, for `holon call` and `holon mesh`.

An ordinary call goes to that node, which routes it to a node that has the flow. A stream needs a
`Router` in this process, which connects to the flow's nodes directly.

A *mesh* is a set of nodes that serve flows and call each other's. `Access` holds the keys and the
timeout for reaching a system.
"""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Any

from holon_actors.actors.errors import ActorNotFound
from holon_actors.actors.remote.endpoints import named_peer
from holon_actors.actors.remote.error_codec import rebuild
from holon_actors.cli.attach.connection import client_name, linked
from holon_actors.cli.attach.errors import NodeNotAnswering, NodeNotReached
from holon_actors.cli.attach.targets import Access
from holon_actors.cli.errors import FlowFailed
from holon_actors.cli.options.mesh import curve_of
from holon_actors.errors import HolonError
from holon_actors.flows.errors import mark_in_flow
from holon_actors.flows.inputs import NO_INPUT
from holon_actors.mesh import CallTimeout, Router, StaticDiscovery
from holon_actors.mesh.discovery.node_facts import with_peer
from holon_actors.mesh.messages import Answered, CallFlow, Describe
from holon_actors.mesh.node_actor import ACTOR_NAME
from holon_actors.serving import Code, OutcomeUnknown

_ACTOR = f"/user/{ACTOR_NAME}"
# Seconds for a request and its response to travel, added to the timeout that the call gets.
_TRANSIT_S = 1.0
_RETRY_S = 0.05  # the pause between two requests to a node that is starting


async def call_flow(endpoint: str, call: CallFlow, access: Access) -> Any:
    """Return the result of a flow. Raises `FlowFailed` with the flow's own error, and the errors of
    the mesh.
    """
    try:
        answered: Answered = await _ask_node(endpoint, call, access, access.timeout_s + _TRANSIT_S)
    except TimeoutError:
        raise NodeNotAnswering(endpoint, call.flow, access.timeout_s, "") from None
    if answered.code == Code.OK.value:
        return answered.value
    if answered.code == Code.TIMED_OUT.value:
        raise CallTimeout(call.flow, "no response before the timeout", [endpoint])
    if answered.code == Code.CANCELLED.value:  # the node cancelled the call as it shut down
        raise OutcomeUnknown(call.flow)
    error = rebuild(answered.error)
    if answered.code in (Code.FAILED.value, Code.REJECTED.value):
        mark_in_flow(error)  # An error that was stored under an idempotency key may lack the mark.
        raise FlowFailed(call.flow, error, endpoint) from error
    raise error


async def stream_flow(endpoint: str, call: CallFlow, access: Access) -> AsyncGenerator[Any]:
    """Yield the items of a flow that is a generator. Raises the errors of `call_flow`.

    The node at `endpoint` reports which nodes have the flow. These are asked directly.
    """
    description = await describe(endpoint, access)
    address = description["address"]
    if access.key is not None:
        address = with_peer(address, named_peer(endpoint) or description["node"])
    addresses = [address]
    for service in description["services"]:
        addresses += [replica["address"] for replica in service["endpoints"]]
    router = Router(
        discovery=StaticDiscovery(addresses),
        name=client_name(access),
        security=curve_of(access.key, access.authorized),
        insecure=access.insecure,
    )
    options = {
        "timeout": access.timeout_s,
        "version": call.version,
        "plain": True,  # results as plain data, as this process lacks the flow's classes
        "json": call.json,
        "named": call.named,
    }
    data = NO_INPUT if call.no_input else call.input
    async with router, aclosing(router.stream(call.flow, data, **options)) as items:
        try:
            async for item in items:
                yield item
        except HolonError:
            raise
        except Exception as error:
            raise FlowFailed(call.flow, error, endpoint) from error


async def describe(endpoint: str, access: Access, *, schemas: bool = False) -> dict[str, Any]:
    """Return what a node knows of its mesh. `schemas` adds the schemas of its own flows."""
    request = Describe(schemas)
    try:
        description: dict[str, Any] = await _ask_node(endpoint, request, access, access.timeout_s)
    except TimeoutError:
        raise NodeNotAnswering(endpoint, "Describe", access.timeout_s, "") from None
    return description


async def _ask_node(endpoint: str, request: Any, access: Access, response_s: float) -> Any:
    """Return a node's response. Raises `NodeNotReached`, and TimeoutError after `response_s`.

    A node listens while it opens its resources, and spawns its actor only afterwards. A request
    that finds no actor has not run, so it is repeated until the timeout of `access`.
    """
    clock = asyncio.get_running_loop().time
    gives_up_at = clock() + access.timeout_s
    async with linked(endpoint, _ACTOR, access) as node:
        while True:
            try:
                return await node.ask(request, response_s)
            except NodeNotReached as error:
                if not isinstance(error.__cause__, ActorNotFound):
                    raise
                if clock() >= gives_up_at:
                    reason = "the system has no mesh node, or its node is still starting"
                    raise NodeNotReached(error.node, reason) from error.__cause__
            await asyncio.sleep(_RETRY_S)
