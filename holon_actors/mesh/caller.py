"""Sends one call to a node that serves it, and retries on another node if that fails."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import count
from typing import Any, NoReturn
from uuid import uuid4

from holon_transports import CodecError
from holon_transports.codec import wire_name

from holon_actors.actors import (
    ActorNotFound,
    ActorRef,
    ActorStopped,
    ActorSystem,
    AskTimeout,
    MailboxFull,
    NodeUnreachable,
    SystemNotRunning,
)
from holon_actors.actors.remote.error_codec import rebuild
from holon_actors.actors.remote.flow_control import has_capacity, tell_always, wait_capacity
from holon_actors.actors.remote.proxies import is_undelivered, mark_undelivered
from holon_actors.actors.system import is_simulated
from holon_actors.errors import ConfigError
from holon_actors.flows import FlowInputError, current_context
from holon_actors.flows.errors import add_note, is_in_flow, mark_in_flow
from holon_actors.flows.inputs import NO_INPUT
from holon_actors.flows.read_once.readers import may_be_used
from holon_actors.flows.running import current_caller
from holon_actors.mesh import errors
from holon_actors.mesh.attempts import AttemptResult, may_retry, outcome_of
from holon_actors.mesh.balancing import HealthOutcome, Pick
from holon_actors.mesh.messages import Answered, CallFlow, CancelCall, Offer
from holon_actors.mesh.node_link import Check
from holon_actors.mesh.service_table import BUSY, KnownNode, Service, ServiceTable
from holon_actors.runtime import WrongThread, time_remaining
from holon_actors.runtime.nesting import current_execution
from holon_actors.serving import Code, OutcomeUnknown
from holon_actors.serving.errors import KeyInUse, KeyReused, StoreUnavailable, listed
from holon_actors.serving.stored_answers import key_of_caller
from holon_actors.trace_context import current_trace
from holon_actors.typed_values.setting_checks import check_number

KEY_PAUSE_S = 0.5  # between two polls for the result of a call that runs elsewhere
NODE_WAIT_S = 5.0  # more delays the error for a dead service; must exceed a link's reconnect time


@dataclass(slots=True)
class CallState:
    """The state of a call across its attempts."""

    service: str
    found: Service
    data: Any
    version: str | None
    key: str | None
    hash_key: str | None
    deadline: float
    at_most_once: bool  # also when the nodes that declared it have left
    sent_to: str = ""  # the instance that has the call now
    offer: Offer | None = None  # of that instance, for this call
    tried: list[str] = field(default_factory=list)  # the instances that had it
    # Versions that have rejected the input, and instances that could not decode it.
    rejected: tuple[Offer | str, ...] = ()
    rejection: Exception | None = None  # the first one
    urls: list[str] = field(default_factory=list)
    lost: int = 0  # attempts after which the flow may have run
    cut_off_at: float | None = None  # when all nodes first were unreachable
    plain: bool = False  # for a caller without the classes of the result
    json: str = ""  # see `serving.Call`
    named: bool = False  # as above
    limit_s: float = 0.0  # the seconds from the start to the deadline
    sent: CallFlow | None = None  # the latest message

    @property
    def input(self) -> Any:
        """The input to send. The codec replaces iterators of pydantic in a message by lists."""
        if self.sent is not None:
            return self.sent.input
        return None if self.data is NO_INPUT else self.data

    @property
    def pinned_key(self) -> str | None:
        """The idempotency key, if perhaps only one node knows it. Every node finds a job."""
        is_job = self.found.durable == self.found.inputs.total()
        return None if is_job else self.key

    def pick(self, now: float, tried: Sequence[str]) -> Pick | None:
        """Ask the balancer for a node."""
        balancer, may_probe = self.found.balancer, not self.at_most_once
        if key := self.pinned_key:
            return balancer.pick_pinned(now, key, self.hash_key, tried=tried, may_probe=may_probe)
        return balancer.pick(now, self.hash_key, tried=tried, may_probe=may_probe)

    def key_for_node(self) -> str | None:
        """Return the idempotency key to send. A node of an older release ignores the caller, so it
        gets the key that a newer one would derive. Both then find the same record in a store.
        """
        if self.key is None or (self.offer is not None and self.offer.durable is not None):
            return self.key
        return key_of_caller(self.key, current_caller.get())

    def version_for_node(self) -> str | None:
        """Return the version to ask for. Without one, a node before 0.4.0 runs its newest."""
        offer = self.offer
        if offer and offer.types is None and len(self.found.offers.get(self.sent_to, ())) > 1:
            return offer.version
        return self.version

    def check_other_versions(self, error: Exception) -> None:
        """Return if a node has rejected the input, and another may take it. Otherwise raise."""
        offer = self.offer
        if offer is None or is_in_flow(error):
            raise error
        if isinstance(error, CodecError) and is_undelivered(error):
            self.rejected += (self.sent_to,)
        elif not isinstance(error, FlowInputError) or may_be_used(self.input):
            raise error
        elif offer.types is not None:  # the node has tried all its versions
            self.rejected += (offer, *(each for each, _ in self.found.offers.get(self.sent_to, ())))
        elif offer.at_most_once:  # before 0.4.0, a flow that has run may report invalid input
            raise error
        else:
            self.rejected += (offer,)
        self.rejection = self.rejection or error
        if not self.found.best_offers(self.data, self.rejected):
            raise self.rejection

    def correct(self, error: Exception) -> None:
        """Add to the error that ends the call whether an earlier attempt may have run, and have it
        name the idempotency key that the caller gave.
        """
        is_of_key = self.key is not None and type(error) in (KeyInUse, KeyReused)
        if is_of_key and vars(error).get("key") == self.key_for_node():
            original = type(error)(self.key)
            error.args = original.args
            vars(error).update(vars(original))
        if self.lost and isinstance(error, _BEFORE_A_RUN):
            errors.note_may_have_run(error, "a node was lost during the call")


class Caller:
    """What the calls of one router have in common."""

    def __init__(self, system: ActorSystem, table: ServiceTable, timeout: float) -> None:
        self.system = system
        self.table = table
        self.actor: ActorRef[Any] | None = None  # nodes know our calls by it
        self._timeout_s = timeout
        self._numbers = count(1)

    @cached_property
    def _time(self) -> Callable[[], float]:
        """The clock. Reading `system.loop` costs as much as the clock itself."""
        return self.system.loop.time

    def start(
        self,
        service: str,
        data: Any,
        timeout: float | None,
        version: str | None,
        hash_key: str | None,
        key: str | None = None,
    ) -> CallState:
        """Check a call before it is sent. Raises `ServiceNotFound`, `NoHealthyEndpoint`,
        `FlowInputError` and `ConfigError`.
        """
        self.check_running()
        if type(service) is not str or not (version is hash_key is key is None):
            _check_strings(service=service, version=version, hash_key=hash_key, idempotency_key=key)
        now = self._time()
        found = self._find(service, version, now)
        found.check_input(data)
        found.retries.note_start(now)
        limit_s = self._seconds(timeout, now)
        deadline, once = now + limit_s, found.at_most_once
        if found.durable and key is None:  # a job outlives its node: a retry has to attach to it
            key = self._new_key()
        state = CallState(service, found, data, version, key, hash_key, deadline, once)
        state.limit_s = limit_s
        return state

    def _new_key(self) -> str:
        """Return an idempotency key. A system's `rng` may have the same seed after a restart."""
        if is_simulated(self.system.loop):
            return f"{self.system.rng.getrandbits(64):x}-{next(self._numbers)}"
        return uuid4().hex

    async def start_with_retries(
        self, start: Callable[[float | None], CallState], timeout: float | None
    ) -> CallState:
        """Return `start(timeout)`. If no node can take the call, wait for one that is about to
        start, or is busy.
        """
        try:
            return start(timeout)
        except _NO_NODE as error:
            started_at = now = self._time()
            is_unknown = isinstance(error, errors.ServiceNotFound)
            if is_unknown and self.table.missing_s(error.service, now) >= NODE_WAIT_S:
                raise
        left_s = self._seconds(timeout, now)
        until = started_at + _node_wait_s(left_s)
        while True:
            await asyncio.sleep(min(self._pause_s(), max(0.0, until - now)))
            now = self._time()
            try:
                return start(started_at + left_s - now)
            except _NO_NODE:
                if BUSY in self.table.out_of_reach.values():
                    until = min(now + NODE_WAIT_S, started_at + _NODE_WAIT_SHARE * left_s)
                if now >= until:
                    raise

    def _pause_s(self) -> float:
        """Return the time between two polls for a node, which differs from caller to caller."""
        return 0.05 + 0.1 * self.system.rng.random()

    def check_running(self) -> None:
        """Raise `SystemNotRunning` before the start of the router and after its end, and
        `WrongThread` on another event loop.
        """
        if self.actor is None:
            raise SystemNotRunning("the router has not started, or has been stopped")
        if asyncio.get_running_loop() is not self.system.loop:
            raise WrongThread("router", "the router runs on a different event loop")

    async def run(self, state: CallState) -> Any:
        """Return the result of the flow, or raise its error."""
        try:
            while True:
                try:
                    pick = self.pick(state)
                except _NO_NODE:
                    pick = await self.pick_with_retries(state)
                try:
                    reply, end = await self._attempt(pick, state)
                    if end.kind == "answered":
                        assert reply is not None
                        if end.reason == Code.KEY_IN_USE and await self._wait_for_key(state, end):
                            continue
                        return result_of(reply)
                except (FlowInputError, CodecError) as error:
                    state.check_other_versions(error)
                    continue
                if state.pinned_key and _is_full(reply):
                    await self._wait_for_capacity(state, pick, end)
                else:
                    await self.check_retry(state, pick, end)
        except Exception as error:
            state.correct(error)
            raise

    async def _wait_for_capacity(self, state: CallState, pick: Pick, end: AttemptResult) -> None:
        """Wait for the overloaded node of an idempotency key, or raise `ServiceOverloaded`. On
        another node, the call would be unknown to duplicates from other routers.
        """
        state.urls.append(pick.endpoint.address)
        again = len(state.found.offers) > 1 and not end.is_final and self.may_repeat(state)
        if not (again and await self._wait_for_key(state, end)):
            self._give_up(state, end)

    async def _wait_for_key(self, state: CallState, end: AttemptResult) -> bool:
        """Wait until the result of a call with the same key may be there. Returns False if that is
        too late.
        """
        pause_s = end.retry_after or KEY_PAUSE_S
        if self._time() + pause_s >= state.deadline:
            return False
        await asyncio.sleep(pause_s)
        return True

    def _seconds(self, timeout: float | None, now: float) -> float:
        if timeout is None:
            own_s = self._timeout_s
        else:
            check_number("Router.call(timeout)", timeout)
            own_s = 0.0 if math.isnan(timeout) else timeout
        inherited_s = time_remaining(now)
        return own_s if inherited_s is None else min(own_s, inherited_s)

    def _find(self, name: str, version: str | None, now: float) -> Service:
        found = self.table.service(name, version, now)
        if found is None:
            raise missing_service(self.table, name, version)
        return found

    def pick(self, state: CallState) -> Pick:
        """Choose a node for the next attempt."""
        if self.actor is None:
            self.check_running()  # it has ended meanwhile
        now = self._time()
        found = state.found
        if not found.is_offered:  # all nodes have left since the call started; others may have come
            found = state.found = self._find(state.service, state.version, now)
            state.at_most_once |= found.at_most_once
        if state.at_most_once:
            self._check_health(found, now)
        best: dict[str, Offer] = {}
        skip: Sequence[str] = ()
        if len(found.inputs) > 1 or state.rejected or state.urls:
            best = found.best_offers(state.data, state.rejected)
            owner = state.key and found.balancer.pinned_to(state.key)
            if owner and owner not in best and not state.rejected:  # it may have run the call
                best |= found.best_offers(state.data, [*found.offers.keys() - {owner}])
            skip = [instance for instance in found.offers if instance not in best]
        pick = state.pick(now, [*state.tried, *skip])
        assert pick is not None
        instance = pick.endpoint.instance
        if instance in skip or (self._is_busy(instance) and not state.pinned_key):
            pick = self._instead_of(pick, state, skip, now)
        instance = state.sent_to = pick.endpoint.instance
        state.offer = best.get(instance) or found.offers[instance][-1][0]
        return pick

    def _is_busy(self, instance: str) -> bool:
        node = self.table.nodes.get(instance)
        return node is not None and node.ref is not None and self.system.is_busy(node.ref)

    def _instead_of(self, pick: Pick, state: CallState, skip: Sequence[str], now: float) -> Pick:
        """Replace the pick of a node that is busy, or does not take the input. If there is no
        other, a busy node gets the call.
        """
        found = state.found
        avoided = {*state.tried, *skip, *filter(self._is_busy, found.offers)}
        other = found.balancer.pick_except(now, state.hash_key, avoided)
        if other is None and pick.endpoint.instance not in skip:
            return pick
        found.balancer.report(pick, HealthOutcome.IGNORED, now)
        other = other or found.balancer.pick_except(now, state.hash_key, {*state.tried, *skip})
        if other is None:
            reason = "no node whose version takes the input is available"
            raise errors.NoHealthyEndpoint(state.service, reason, dict.fromkeys(state.urls))
        return other

    async def pick_with_retries(self, state: CallState) -> Pick:
        """Return `pick(state)`. If the last node is ending, wait for one that replaces it."""
        while True:
            try:
                return self.pick(state)
            except _NO_NODE:
                if not await self._wait_for_nodes(state):
                    raise

    def may_repeat(self, state: CallState) -> bool:
        """True if the retry budget allows one more attempt. False if less time is left than the
        flow's median latency, or if the input can be read only once: even validation reads it.
        """
        now, found = self._time(), state.found
        is_useful = state.deadline - now >= found.half_s and not may_be_used(state.input)
        return is_useful and found.retries.take(now)

    def _check_health(self, found: Service, now: float) -> None:
        """Check the health of an endpoint whose ejection is over, as no call may probe it."""
        probe = found.balancer.pick_check(now)
        if probe is not None:
            node = self.table.nodes.get(probe.endpoint.instance)
            if node is None or not node.connected:
                found.balancer.report(probe, HealthOutcome.UNREACHABLE, now)
            else:
                node.link.tell(Check(found.balancer, probe))

    async def _attempt(self, pick: Pick, state: CallState) -> tuple[Answered | None, AttemptResult]:
        """Ask one node, and report the outcome to the balancer."""
        reply, end = None, _GIVEN_UP
        node = self.table.nodes.get(pick.endpoint.instance)
        left_s = _left_s(state, pick.sent_at)
        try:
            if node is None or not node.connected:
                end = AttemptResult("not begun", "the link is down", HealthOutcome.UNREACHABLE)
            elif left_s <= 0:
                end = AttemptResult("timed out", "no time is left", HealthOutcome.IGNORED)
            else:
                message = self.message(state, left_s)
                reply, end = await self.ask(node, message, left_s, self.actor)
        finally:
            now = self._time()
            state.found.balancer.report(pick, end.outcome, now, pause_s=end.retry_after or 0.0)
        if reply is not None:
            state.found.count(_CODES.get(reply.code, Code.FAILED), now - pick.sent_at)
        return reply, end

    async def ask(
        self, node: KnownNode, message: CallFlow, left_s: float, sender: ActorRef[Any] | None
    ) -> tuple[Answered | None, AttemptResult]:
        """Ask a node to run the flow. If the caller stops waiting, the node is notified."""
        ref = node.ref
        if not has_capacity(ref):
            deadline = self._time() + left_s
            unsent = await _wait_for_link(ref, left_s)
            if unsent is not None:
                return None, unsent
            left_s = deadline - self._time()
            message.timeout_s = None if left_s == math.inf else left_s
        try:
            reply = await ref.ask(message, timeout=left_s, sender=sender)
        except asyncio.CancelledError:
            tell_always(ref, CancelCall(message.number), sender)
            raise
        except AskTimeout as error:
            tell_always(ref, CancelCall(message.number), sender)
            outcome = HealthOutcome.IGNORED if self.system.is_busy(ref) else HealthOutcome.FAILED
            return None, AttemptResult("timed out", str(error), outcome)
        except (ActorNotFound, MailboxFull) as error:
            if str(error).startswith("the link of "):
                # A node of an older release sends this instead of a result that fills its link.
                return None, AttemptResult("lost", str(error), HealthOutcome.REFUSED)
            return None, AttemptResult("not begun", str(error), HealthOutcome.UNREACHABLE)
        except (ActorStopped, NodeUnreachable) as error:
            return None, AttemptResult("lost", str(error), HealthOutcome.UNREACHABLE)
        except CodecError as error:
            raise _unserializable(error, message.flow, node.url) from error
        return reply, outcome_of(reply.code, reply.retry_after_s)

    def message(self, state: CallState, left_s: float, ahead: int = 0) -> CallFlow:
        """Return the message for a node."""
        trace = current_trace.get()
        context = current_context()
        execution = current_execution.get()
        state.sent = CallFlow(
            next(self._numbers),
            state.found.flow,
            state.input,
            state.version_for_node(),
            None if left_s == math.inf else left_s,
            state.key and state.key_for_node(),
            "" if trace is None else trace.traceparent,
            "" if trace is None else trace.state,
            dict(context) if context else None,
            ahead,
            plain=state.plain,
            retried_above=execution is not None and execution.retried_above,
            json=state.json,
            named=state.named,
            no_input=state.data is NO_INPUT,
            baggage="" if trace is None else trace.baggage,
            caller=current_caller.get(),
        )
        return state.sent

    async def check_retry(self, state: CallState, pick: Pick, end: AttemptResult) -> None:
        """Return once the call may go to another endpoint, or raise why it has failed."""
        state.tried.append(pick.endpoint.instance)
        state.urls.append(pick.endpoint.address)
        if end.kind == "timed out":
            urls = dict.fromkeys(state.urls)
            raise errors.CallTimeout(state.service, _NO_RESPONSE, urls)
        found = state.found
        state.lost += end.kind == "lost"
        again = may_retry(end, state.lost, at_most_once=state.at_most_once)
        if end.kind == "lost" and not again and state.at_most_once:
            raise OutcomeUnknown(found.flow)
        if end.kind == "lost" and may_be_used(state.input):  # by a node of the same system
            error = OutcomeUnknown(found.flow)
            add_note(error, "not retried: the input can be read only once; pass a list")
            raise error
        overloaded = end.reason == Code.OVERLOADED.value
        never_there = end.kind == "not begun" and not overloaded
        # A call that never got there adds no load, so it needs no budget.
        if not again or not (never_there or self.may_repeat(state)):
            self._give_up(state, end)
        if found.best_offers(state.data, state.rejected).keys() - state.tried:
            return
        if overloaded or not await self._wait_for_nodes(state):
            self._give_up(state, end)

    async def _wait_for_nodes(self, state: CallState) -> bool:
        """Wait until the call can be retried from the start. Returns False if it has waited
        long enough. If all nodes are unreachable at once, this process was most likely cut off or
        blocked for a moment, or the only node is being replaced.
        """
        now = self._time()
        state.cut_off_at = state.cut_off_at or now
        until = state.cut_off_at + _node_wait_s(state.deadline - state.cut_off_at)
        if now >= until:
            return False
        state.tried.clear()
        await asyncio.sleep(min(self._pause_s(), until - now))
        return True

    def _give_up(self, state: CallState, end: AttemptResult) -> NoReturn:
        urls = dict.fromkeys(state.urls)
        if end.reason == Code.OVERLOADED.value:
            raise errors.ServiceOverloaded(state.service, end.reason, urls, end.retry_after or 1.0)
        raise errors.NoHealthyEndpoint(state.service, end.reason, urls)


_NO_NODE = (errors.NoHealthyEndpoint, errors.ServiceNotFound)
_SAME_S = 0.001
_NODE_WAIT_SHARE = 0.9  # of a call's time
_NO_RESPONSE = "timed out without a response; the flow may have run"
# Errors that by themselves mean that the flow has not run.
_BEFORE_A_RUN = (errors.MeshError, FlowInputError, CodecError, SystemNotRunning)
_CALL = wire_name(CallFlow)
_OK = Code.OK.value
_CODES = {code.value: code for code in Code}
_GIVEN_UP = AttemptResult("timed out", "given up", HealthOutcome.CANCELLED)


async def _wait_for_link(ref: ActorRef[Any], left_s: float) -> AttemptResult | None:
    """Wait for space on the link to a node. Returns the attempt's result if there is none."""
    try:
        async with asyncio.timeout(None if left_s == math.inf else left_s):
            is_up = await wait_capacity(ref)
    except TimeoutError:
        return AttemptResult("timed out", "the link was full", HealthOutcome.IGNORED)
    return (
        None if is_up else AttemptResult("not begun", "the link is down", HealthOutcome.UNREACHABLE)
    )


def _is_full(reply: Answered | None) -> bool:
    """True if a node is overloaded, and not cut off from a store that other nodes may reach."""
    if reply is None or reply.code != Code.OVERLOADED.value:
        return False
    return reply.error is None or not isinstance(rebuild(reply.error), StoreUnavailable)


def _unserializable(error: CodecError, flow: str, url: str) -> CodecError:
    is_input = is_undelivered(error) or error.message == _CALL
    what = "input" if is_input else "result"
    named = CodecError(f"service {flow!r}, at {url}: the {what} cannot be serialized: {error}")
    if is_input:
        mark_undelivered(named)
    return named


def _node_wait_s(left_s: float) -> float:
    """Return how long a call waits for a node. It ends before its deadline, as callers above have
    the same one, and should learn the reason.
    """
    return min(NODE_WAIT_S, _NODE_WAIT_SHARE * left_s)


def _left_s(state: CallState, now: float) -> float:
    """Return the seconds until a call's deadline. In its first millisecond that is the whole limit,
    as asks with the same limit share a timer.
    """
    left_s = state.deadline - now
    return state.limit_s if 0 <= state.limit_s - left_s < _SAME_S else left_s


def _check_strings(**arguments: Any) -> None:
    """Raise `ConfigError` unless each argument is a string, or None if the call can do without."""
    for name, value in arguments.items():
        if not isinstance(value, str) and (value is not None or name == "service"):
            raise ConfigError(f"{name}={value!r}: must be a string")
    if arguments["idempotency_key"] == "":  # all calls with it would count as duplicates
        raise ConfigError("idempotency_key='': must be a non-empty string, or None")


def result_of(reply: Answered) -> Any:
    if reply.code == _OK:
        return reply.value
    raise of_flow(rebuild(reply.error), reply.code)


def of_flow(error: BaseException, code: str) -> BaseException:
    """Return the error of a reply. If a flow raised the error of a call of its own, that call may
    have had no effect, but the flow has run.
    """
    if code in (Code.FAILED.value, Code.REJECTED.value):
        mark_in_flow(error)  # nodes before 0.4.0 do not
    if code == Code.FAILED.value and isinstance(error, errors.MeshError):
        errors.note_may_have_run(error, "the called flow raised this error")
    return error


def missing_service(table: ServiceTable, name: str, version: str | None) -> errors.MeshError:
    """Return the error for a service that the table does not have."""
    if ending := table.ending(name, version):
        return errors.NoHealthyEndpoint(name, "all nodes that serve it are draining", ending)
    versions = table.versions(name)
    if version is not None and versions:
        return errors.ServiceNotFound(
            name, f"no version {version!r}; available: {listed(versions)}"
        )
    flows = table.flows
    names = ", ".join(flows[:20]) + (", ..." if len(flows) > 20 else "")
    nodes = len(table.nodes)
    out_of_reach = table.out_of_reach
    if not nodes and out_of_reach:
        reason = next(iter(out_of_reach.values()))
        return errors.NoHealthyEndpoint(name, f"no node is reachable: {reason}", out_of_reach)
    if not nodes and table.is_awaited:
        return errors.NoHealthyEndpoint(name, "discovery has not responded yet")
    if not nodes:
        return errors.ServiceNotFound(name, "discovery found no reachable node")
    text = f"none of {nodes} nodes serves it; available: {names or 'none'}"
    if out_of_reach:
        text += f"; another node is not used: {next(iter(out_of_reach.values()))}"
    return errors.ServiceNotFound(name, text, out_of_reach)
