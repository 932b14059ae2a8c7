"""The messages between routers and nodes.

A router sends `Subscribe`, and from then on gets the node's `Offers`. A call is a `CallFlow`, and
its reply an `Answered`. The items of a stream come as `Item` messages, paced by the router's
`ReadOn`. Routers and nodes of different releases work together, so fields may only be added, with
defaults.

An *offer* is a node's description of one version of a flow that it serves.
"""

from dataclasses import dataclass
from typing import Any, ClassVar

from holon_actors.actors import message, register_message


@dataclass(slots=True)
class CallFlow:
    """Run a flow. The reply is `Answered`."""

    __flow_values__: ClassVar = {"input": "input"}

    number: int  # of the call, for `CancelCall`; unique for the router
    flow: str
    input: Any
    version: str | None = None
    timeout_s: float | None = None
    key: str | None = None  # the idempotency key
    trace: str = ""  # W3C `traceparent` and `tracestate`
    trace_state: str = ""
    context: dict[str, Any] | None = None
    # For a stream, the number of items that the node may send before the first `ReadOn`. It is 0
    # for an ordinary call.
    ahead: int = 0
    route: bool = False  # the node passes the call on if it does not serve the flow itself
    plain: bool = False  # the caller has no classes: see `plain_results`
    # True if the calling flow is itself retried when this call fails: see `runtime.nesting`.
    retried_above: bool = False
    json: str = ""  # see `serving.Call`
    baggage: str = ""  # W3C `baggage`
    # The identity of the caller. A node believes it, as it trusts the peers of its links.
    caller: str | None = None
    # The node pauses a stream while its unread items have this many bytes. 0 is no limit.
    ahead_bytes: int = 0
    named: bool = False  # see `serving.Call`
    no_input: bool = False  # `input` is None, but the caller has passed nothing
    run_key: str | None = None  # the same in each attempt: see `flows.runs`


@dataclass(slots=True)
class Answered:
    """How a call ended: a `serving.Code`, and a value or a described error."""

    __flow_values__: ClassVar = {"value": "result"}

    code: str
    value: Any = None
    error: list[Any] | None = None
    retry_after_s: float | None = None


# `@message` would freeze these two classes. Both are created on both sides of each call, and
# creating a frozen dataclass takes several times as long.
register_message(CallFlow, name="holon.mesh.CallFlow")
register_message(Answered, name="holon.mesh.Answered")


@message(name="holon.mesh.CancelCall")
class CancelCall:
    """The caller waits no longer."""

    number: int


@message(name="holon.mesh.HasKey")
class HasKey:
    """The reply is whether the node has an idempotency key in its memory. Only a node whose
    `Offers` have `ready_s` knows this message.
    """

    key: str
    caller: str | None = None


@message(name="holon.mesh.Item")
class Item:
    """An item of a stream. One that the reader cannot decode leaves a gap in the numbers."""

    __flow_values__: ClassVar = {"value": "result"}

    value: Any
    number: int = 0  # the position in the stream, from 0


@message(name="holon.mesh.LastItem")
class LastItem:
    """All items of a stream have been sent."""

    count: int


@message(name="holon.mesh.ConfirmItems")
class ConfirmItems:
    """Send `ReadOn` as soon as the items that were sent so far have been read."""

    count: int  # of these items


@message(name="holon.mesh.ReadOn")
class ReadOn:
    """The reader of a stream has capacity for so many more items."""

    number: int  # of the call
    count: int


@message(name="holon.mesh.CheckHealth")
class CheckHealth:
    """A health check. The reply is "ok" while the node takes calls, else "draining"."""


@message(name="holon.mesh.Describe")
class Describe:
    """The reply is what the node knows of all services, as plain values."""

    schemas: bool = False  # whether to include the schemas of the node's own flows


@message(name="holon.mesh.Subscribe")
class Subscribe:
    """Subscribe to a node's offers: all of them now, and each change from now on."""


@message(name="holon.mesh.Unsubscribe")
class Unsubscribe:
    """Unsubscribe from a node's offers."""


@message(name="holon.mesh.Offer")
class Offer:
    """A flow that a node serves."""

    flow: str
    version: str | None = None
    tags: tuple[str, ...] = ()
    idempotent: bool = False
    at_most_once: bool = False
    # The fields of `flows.inputs.Parameters`, in order, so that a router need not send invalid
    # input. None if no single function gets the input.
    parameters: list[Any] | None = None
    durable: bool = False  # True if each call becomes a job
    # A digest of the flow's types: nodes with equal offers reject the same inputs.
    types: int = 0


@message(name="holon.mesh.Offers")
class Offers:
    """What a node offers: everything, or a change of it."""

    service: str  # the node's name
    instance: str
    ready: bool
    added: tuple[Offer, ...] = ()
    removed: tuple[tuple[str, str | None], ...] = ()  # names and versions
    complete: bool = False  # True if `added` lists all offers of the node
    health_failure: str | None = None  # why the health check of a node that is not ready fails
    # For how long the node has taken calls without a break, if it keeps idempotency keys in its own
    # memory: see `moved_keys`.
    ready_s: float | None = None
