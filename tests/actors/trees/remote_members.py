"""The actors of a tree that spans nodes. They report what they do to the referee."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing, suppress
from typing import Any, ClassVar

from holon_actors import (
    Actor,
    ActorRef,
    Child,
    Directive,
    GroupJoined,
    GroupLeft,
    MailboxFull,
    Request,
    Supervisor,
    Terminated,
    handler,
    remotable,
)
from tests.actors.trees.remote_plans import RemotePlan
from tests.actors.trees.remote_referee import (
    CANCELLABLE,
    GROUP,
    STREAMS,
    Delivery,
    Job,
    RemoteReferee,
    find_job,
)

SLOW_S = 0.2
PIPE_S = 0.5
SHUTDOWN_S = 3.0
HARMLESS = ["nothing", "nothing", "quick", "slow", "stash", "defer", "watch"]
HARMLESS += ["tell self", "tell child", "pipe", "call", "call", "refuse"]
HARMLESS += [*CANCELLABLE, "sync stream", "stream", "concurrent stream"]
HARMFUL = ["stop itself", "hang", "fail in started", "fail in constructor", "failing call"]
HARMFUL += ["failing stream", *(directive.value for directive in Directive)]


def spawn(parent: Any, plan: RemotePlan) -> ActorRef[Any]:
    if plan.kind != "pool":
        return parent.spawn(_class_of(plan), plan.path, **_options(plan))
    (worker,) = plan.children
    options = _options(worker) | {"name": plan.name, "supervision": plan.strategy}
    key = _key if plan.routing == "consistent-hash" else None
    return parent.spawn_pool(
        Member, worker.path, size=plan.size, routing=plan.routing, key=key, **options
    )


def _key(message: Any) -> int:
    return find_job(message).number % 5


def _class_of(plan: RemotePlan) -> type[Actor]:
    return ObservedSupervisor if plan.kind == "supervisor" else Member


def _options(plan: RemotePlan) -> dict[str, Any]:
    options = {"name": plan.name, "mailbox": plan.mailbox, "supervision": plan.strategy}
    return options if plan.remote is None else options | {"dispatcher": plan.remote}


class Observed:
    """Arguments are serialized, so an actor finds its referee here, and its plan by its path."""

    referee: ClassVar[RemoteReferee]


@remotable
class ObservedSupervisor(Supervisor, Observed):
    def __init__(self, path: str) -> None:
        plan = self.referee.plans[path]
        children = [
            Child(_class_of(child), child.path, restart=child.restart, **_options(child))
            for child in plan.children
        ]
        super().__init__(children, plan.strategy)
        self.instance = self.referee.built(self, plan)

    def restarting(self, error: BaseException, message: Any) -> None:
        self.referee.last_hook(self.instance, "restarting")

    def stopped(self) -> None:
        self.referee.last_hook(self.instance, "stopped")


@remotable
class Member(Actor, Observed, shutdown=SHUTDOWN_S, raises=PermissionError):
    def __init__(self, path: str) -> None:
        self.instance = self.referee.built(self, self.referee.plans[path])
        self.spawned: list[ActorRef[Any]] = []
        self.deferred: list[tuple[Any, int]] = []
        self.fail_if_due("fail in constructor")

    def fail_if_due(self, way: str) -> None:
        if self.referee.false_starts.get(self.instance.actor) == way:
            del self.referee.false_starts[self.instance.actor]
            self.referee.has_failed_starts = True
            if way == "fail in constructor":
                self.referee.last_hook(self.instance, "none")
            raise ValueError(Directive.RESTART.value)

    def started(self) -> None:
        self.system.cluster.groups.join(GROUP, self.ref)
        if self.instance.plan.is_subscriber:
            self.system.cluster.groups.subscribe(GROUP, self.ref)
        if self.system.name in self.referee.broken_hosts and self.instance.plan.is_movable:
            self.referee.has_failed_starts = True
            raise ValueError(Directive.RESTART.value)
        self.spawned = [spawn(self, plan) for plan in self.instance.plan.children]
        self.fail_if_due("fail in started")

    async def restarting(self, error: BaseException, message: Any) -> None:
        self.referee.last_hook(self.instance, "restarting")
        await asyncio.sleep(self.referee.hook_s)

    async def stopped(self) -> None:
        self.referee.last_hook(self.instance, "stopped")
        await asyncio.sleep(self.referee.hook_s)

    def receive(self, message: Any, sender: Any) -> Any:
        if isinstance(message, Terminated):
            self.referee.notices.add((self.instance.actor, str(message.ref.address)))
        elif isinstance(message, GroupJoined):
            self.instance.roster.add(str(message.ref.address))
        elif isinstance(message, GroupLeft):
            self.instance.roster.discard(str(message.ref.address))
        elif isinstance(message, Delivery):
            message.has_open_pipe = False
        elif message == "release":
            self.unstash_all()
            while self.deferred:
                reply, number = self.deferred.pop()
                reply.send(number)
        elif isinstance(message, Job) and message.action in STREAMS:
            methods = {
                "sync stream": Member.produce,
                "concurrent stream": Member.produce_concurrently,
            }
            method = methods.get(message.action, Member.produce_slowly)
            return super().receive(method(message), sender)
        elif isinstance(message, Request):
            return super().receive(message, sender)
        return self.handle(message) if isinstance(message, Job) else None

    def handle(self, job: Job) -> Any:
        delivery = self.referee.deliveries[job.number]
        if job.action == "stash" and not delivery.was_stashed:
            delivery.was_stashed = True
            with suppress(MailboxFull):
                self.schedule(0.5, "release")
                return self.stash()
        if job.action in ("call", "failing call"):
            return super().receive(Member.handle_concurrently(job), None)
        self.referee.handled(delivery, self.instance)
        return self.act(job, delivery)

    def act(self, job: Job, delivery: Delivery) -> Any:
        match job.action:
            case "refuse":
                raise PermissionError(job.number)
            case "quick" | "slow" | "hang":
                return self.wait(job)
            case "defer" if delivery.verb == "ask":
                self.deferred.append((self.defer_reply(), job.number))
                self.schedule(0.5, "release")
            case "pipe":
                delivery.has_open_pipe = True
                self.pipe_to_self(asyncio.sleep(PIPE_S, delivery))
            case "tell self":
                self.tell_own(self.ref, self.instance.plan)
            case "tell child" if self.spawned and self.instance.plan.children[0].kind == "plain":
                self.tell_own(self.spawned[0], self.instance.plan.children[0])
            case "stop itself":
                self.stop()
            case "watch" if delivery.watched is not None:
                self.watch(self.system.ref(delivery.watched.address))
            case "fail in started" | "fail in constructor":
                self.referee.false_starts[self.instance.actor] = job.action
                raise ValueError(Directive.RESTART.value)
            case directive if directive in HARMFUL:
                raise ValueError(directive)
        return job.number

    @handler(concurrent=2)
    async def handle_concurrently(self, job: Job) -> int:
        delivery = self.referee.deliveries[job.number]
        self.referee.handled(delivery, self.instance)
        delivery.has_open_pipe = True
        await asyncio.sleep(SLOW_S)
        delivery.has_open_pipe = False
        self.referee.require(self.instance.last_hook is None, f"a call outlasts {self.instance}")
        if job.action == "failing call":
            raise ValueError(Directive.RESTART.value)
        return job.number

    @handler
    def produce(self, job: Job) -> Iterator[int]:
        delivery = self.referee.deliveries[job.number]
        self.referee.handled(delivery, self.instance)
        with delivery.stream.runs():
            yield from delivery.stream.make_items(0, delivery.stream.length)

    @handler
    async def produce_slowly(self, job: Job) -> AsyncIterator[int]:
        async with aclosing(self.make_items(job)) as items:
            async for item in items:
                yield item

    @handler(concurrent=2)
    async def produce_concurrently(self, job: Job) -> AsyncIterator[int]:
        async with aclosing(self.make_items(job)) as items:
            async for item in items:
                yield item

    async def make_items(self, job: Job) -> AsyncIterator[int]:
        delivery = self.referee.deliveries[job.number]
        self.referee.handled(delivery, self.instance)
        stream = delivery.stream
        with stream.runs():
            for item in stream.make_items(0, stream.acts_after):
                yield item
            await asyncio.sleep(SLOW_S)
            if job.action == "failing stream":
                raise ValueError(Directive.RESTART.value)
            for item in stream.make_items(stream.acts_after, stream.length):
                yield item

    @handler(cancellable=True)
    async def serve(self, job: Job) -> int:
        return await self.work_on(job)

    @handler(cancellable=True, concurrent=2)
    async def serve_concurrently(self, job: Job) -> int:
        return await self.work_on(job)

    async def work_on(self, job: Job) -> int:
        self.referee.handled(self.referee.deliveries[job.number], self.instance)
        await asyncio.sleep(SLOW_S)
        self.referee.require(self.instance.last_hook is None, f"{job} outlasts {self.instance}")
        return job.number

    def tell_own(self, ref: ActorRef[Any], plan: RemotePlan) -> None:
        self.tell(ref, self.referee.new_delivery("quick", ref, plan, "tell", is_from_host=True).job)

    async def wait(self, job: Job) -> int:
        await asyncio.sleep({"quick": 0.01, "slow": SLOW_S, "hang": 5 * SHUTDOWN_S}[job.action])
        return job.number
