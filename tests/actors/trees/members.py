"""The actors of a random tree. They do what each message names, and report it to the referee."""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from random import Random
from typing import Any

from holon_actors import (
    Actor,
    ActorError,
    ActorEvent,
    ActorRef,
    Child,
    ChildFailed,
    Directive,
    MailboxFull,
    PipeFailed,
    ReceiveTimeout,
    Supervisor,
    Terminated,
    handler,
)
from tests.actors.trees.plans import (
    CLASS_SHUTDOWN_S,
    DEFAULT_SHUTDOWN_S,
    ROUNDING_S,
    ROUTINGS,
    BrokenFailure,
    Failure,
    Plan,
    Refusal,
    find_pool_path,
    key,
)
from tests.actors.trees.referee import Code, Instance, Job, Referee, find_job
from tests.actors.trees.streams import Stream

# Code that "never" returns does so at this time, long after every time limit.
RELEASE_AT_S = 5_000.0

# What a handler or hook does while it waits.
WAITS = ["yield", "sleep", "slow failure", "hang", "ignore cancel", "ask", "send"]
ACTIONS = [
    *WAITS,
    *["nothing", "fail", "fail", "fail", "timer", "periodic timer", "receive timeout", "pipe"],
    *["watch", "defer", "stash", "stash signals", "unstash", "become", "tell", "stop", "refuse"],
]
CALLS_MAX = 2
DELAYS_S = [0.0, 0.1, 0.5, 1.0, 3.0]

VARIABLE: ContextVar[object] = ContextVar("variable", default=None)


@dataclass(eq=False)
class Own:
    """The message of a timer or a pipe."""

    owner: Instance
    action: str


@dataclass(eq=False)
class Notice(ActorEvent):
    """An event that all members subscribe to."""

    readers: list[ActorRef[Any]]


class World:
    """What the actors of one run share. Each run leaves out some of the actions."""

    def __init__(self, rng: Random, referee: Referee, actions: list[str] | None) -> None:
        self.rng = rng
        self.referee = referee
        share = rng.choice([0.2, 0.7])
        selected = [action for action in ACTIONS if rng.random() < share]
        self.actions = actions or ["nothing", "fail", *selected]
        self.directives = [rng.choice([Directive.RESTART, *Directive]) for _ in range(4)]
        self.waits = ["yield", *(each for each in self.actions if each in WAITS)]
        self.hook_fault_rate = rng.choice([0.0, 0.1, 0.3, 0.6])
        self.broken_rate = rng.choice([0.0, 0.0, 0.2, 0.6])  # of errors and messages
        self.concurrent_rate = rng.choice([0.0, 0.0, 0.3, 0.9])
        self.stream_rate = rng.choice([0.0, 0.0, 0.3, 0.9])  # of asks
        self.cancellable_rate = rng.choice([0.0, 0.0, 0.3, 0.9])  # of the other asks
        self.faults_left = 25  # of hooks and signals, whose failures cause further ones
        self.pool: ActorRef[Any] | None = None  # the top-level one

    @property
    def is_calm(self) -> bool:
        return self.referee.now() >= RELEASE_AT_S

    def has_fault(self, rate: float) -> bool:
        if self.is_calm or not self.faults_left or self.rng.random() >= rate:
            return False
        self.faults_left -= 1
        return True

    def failure(self, owner: Instance | None = None) -> Failure:
        cls = BrokenFailure if self.rng.random() < self.broken_rate else Failure
        return cls(self.rng.choice(self.directives), owner)

    def begin(self, instance: Instance) -> str | None:
        """Raise the error of a constructor, or return how the instance ends when it starts."""
        false_starts = instance.plan.false_starts
        way = false_starts.pop() if false_starts and not self.is_calm else None
        if way == "constructor" or self.has_fault(self.hook_fault_rate / 4):
            instance.has_ended = True
            failure = self.failure()
            if instance.plan.parent.kind == "supervisor":  # elsewhere `spawn` may raise it
                failure.raised_by = instance.ref
            raise failure
        return way

    def end_at_start(self, actor: Actor, way: str | None) -> None:
        if way == "started":
            raise self.failure()
        if way == "stop":
            self.referee.stops(actor.ref, "stop")
            actor.stop()

    def any_actor(self) -> ActorRef[Any] | None:
        """Return a living actor of the tree, which may have no instance yet."""
        system = self.referee.system
        paths = [actor.path for actor in system.snapshot() if actor.path.startswith("/user/")]
        return system.lookup(self.rng.choice(paths)) if paths else None

    def any_job(self, verb: str) -> Job | None:
        target = self.any_actor()
        if target is None:
            return None
        pool_path = find_pool_path(target.path)
        if pool_path is not None:
            target = self.referee.system.lookup(pool_path) or target
        is_broken = self.rng.random() < self.broken_rate
        job = self.referee.job(self.rng.choice(self.actions), target, verb, is_broken=is_broken)
        job.is_concurrent = self.rng.random() < self.concurrent_rate
        if verb == "ask" and self.rng.random() < self.stream_rate:
            job.stream = Stream(self.rng, DELAYS_S, self.referee.require)
        elif verb == "ask" and self.rng.random() < self.cancellable_rate:
            job.leaves_at = self.referee.now() + self.rng.choice([*DELAYS_S, 12.0, math.inf])
        return job

    async def call(self, job: Job, sender: ActorRef[Any] | None = None) -> None:
        """Deliver a job with `stream`, `ask` or `send`, and report how that ends."""
        job.is_awaited = True
        job.caller = asyncio.current_task()
        try:
            if job.stream is not None:
                job.is_given_up = not await job.stream.read(job.target, job)
            elif job.verb == "ask":
                reply = await self._ask(job, sender)
                self.referee.require(reply is job, f"{job} gets the wrong reply {reply}")
            else:
                await job.target.send(job, sender)
        except (ActorError, TimeoutError, Failure, Refusal) as error:
            self.referee.call_failed(job, error)
        except asyncio.CancelledError:
            job.is_given_up = True
            raise
        finally:
            job.is_awaited = False

    async def _ask(self, job: Job, sender: ActorRef[Any] | None) -> object:
        """Ask a cancellable method if the job has a time at which its caller leaves."""
        if job.leaves_at is None:
            return await job.target.ask(job, math.inf, sender=sender)
        method = Member.serve_concurrently if job.is_concurrent else Member.serve
        async with asyncio.timeout_at(None if job.leaves_at == math.inf else job.leaves_at):
            return await job.target.ask(method(job), math.inf, sender=sender)


def spawn(parent: Any, world: World, plan: Plan) -> ActorRef[Any]:
    if plan.kind == "pool":
        return _spawn_pool(parent, world, plan)
    options = {"name": plan.name, "mailbox": plan.mailbox, "supervision": plan.strategy}
    return parent.spawn(_class_of(plan), world, plan, **options)


def _spawn_pool(parent: Any, world: World, plan: Plan) -> ActorRef[Any]:
    (worker,) = plan.children
    routing = world.rng.choice(ROUTINGS)
    return parent.spawn_pool(
        Member,
        world,
        worker,
        size=world.rng.randint(1, 3),
        routing=routing,
        key=key if routing == "consistent-hash" else None,
        name=plan.name,
        mailbox=worker.mailbox,
        supervision=plan.strategy,
    )


def _class_of(plan: Plan) -> type[Actor]:
    if plan.kind == "supervisor":
        return ObservedSupervisor
    return Member if plan.shutdown_s == DEFAULT_SHUTDOWN_S else HastyMember


class ObservedSupervisor(Supervisor):
    def __init__(self, world: World, plan: Plan) -> None:
        children = [
            Child(
                _class_of(child),
                world,
                child,
                name=child.name,
                restart=child.restart,
                shutdown=None if child.has_class_shutdown else child.shutdown_s,
                mailbox=child.mailbox,
                supervision=child.strategy,
            )
            for child in plan.children
        ]
        super().__init__(children, plan.strategy, plan.start_timeout_s)
        self.world = world
        self.referee = world.referee
        self.instance = self.referee.built(self.ref, self.parent, plan)
        self.false_start = world.begin(self.instance)

    def started(self) -> None:
        self.instance.is_starting = False
        super().started()
        self.world.end_at_start(self, self.false_start)

    def receive(self, message: Any, sender: Any) -> Any:
        job = find_job(message)
        if job is None:
            return super().receive(message, sender)
        job.outcomes.append("handled")
        if job.action == "fail":
            raise Failure(Directive.RESTART)
        return job if job.stream is None else job.stream.make_list()

    def restarting(self, error: BaseException, message: Any) -> None:
        self.referee.last_hook(self.instance, "restarting")

    def stopped(self) -> None:
        self.referee.last_hook(self.instance, "stopped")


class Member(Actor, raises=Refusal):
    def __init__(self, world: World, plan: Plan) -> None:
        self.world = world
        self.rng = world.rng
        self.referee = world.referee
        self.instance = self.referee.built(self.ref, self.parent, plan)
        self.value: object = None  # of `VARIABLE`
        self.watched: list[ActorRef[Any]] = []
        self.deferred: list[tuple[Any, Job]] = []
        self.running_calls = 0
        self.has_receive_timeout = False
        self.stashes_signals = False  # and the messages of its timers and pipes
        VARIABLE.set("set by a constructor")
        if plan.spawns_in_constructor:
            self.spawn_children()
        self.false_start = world.begin(self.instance)

    def spawn_children(self) -> None:
        for plan in self.instance.plan.children:
            with suppress(Failure):
                child = spawn(self, self.world, plan)
                self.watch_actor(child)
                if plan.kind == "pool":
                    self.instance.pool = child

    def watch_actor(self, ref: ActorRef[Any]) -> None:
        self.watched.append(ref)
        self.watch(ref)

    def check_variable(self) -> None:
        seen = VARIABLE.get()
        self.referee.require(seen is self.value, f"{self.instance} sees the variable {seen}")
        self.value = [self.instance]
        VARIABLE.set(self.value)

    def require_own(self, is_own: object, what: object) -> None:
        self.referee.require(is_own, f"{self.instance} gets {what} of an old instance")

    # --- hooks ---

    async def started(self) -> None:
        try:
            self.system.events.subscribe(Notice, self.rng.choice([self.ref, self.on_notice]))
            if not self.instance.plan.spawns_in_constructor:
                self.spawn_children()
            self.world.end_at_start(self, self.false_start)
            await self.hook("started")
        finally:
            self.instance.is_starting = False

    async def restarting(self, error: BaseException, message: Any) -> None:
        self.referee.last_hook(self.instance, "restarting")
        await self.hook("restarting")

    async def stopped(self) -> None:
        self.referee.last_hook(self.instance, "stopped")
        await self.hook("stopped")

    async def hook(self, name: str) -> None:
        with self.referee.runs(self.instance, name) as code:
            self.check_variable()
            if self.world.has_fault(self.world.hook_fault_rate):
                action = self.rng.choice([*self.world.waits, "sleep", "fail", "timer", "stop"])
                if action in WAITS:
                    await self.wait(action, code)
                else:
                    self.act(action)

    def on_notice(self, notice: Notice) -> None:
        is_current = self.referee.is_current(self.instance)
        self.referee.require(is_current, f"the old instance {self.instance} gets an event")

    # --- messages ---

    def receive(self, message: Any, sender: Any) -> Any:
        with self.referee.runs(self.instance, "a handler"):
            self.check_variable()
            is_spared = not self.instance.is_interrupted
            self.referee.require(is_spared, f"{self.instance} goes on after a cancellation")
            if isinstance(message, Job) and message.stream is not None:
                return self.start_stream(message, sender)
            if isinstance(message, Job) and message.is_concurrent:
                return super().receive(Member.handle_concurrently(message), sender)
            if isinstance(message, Job):
                return self.handle_job(message)
            if find_job(message) is not None:
                return super().receive(message, sender)
            if isinstance(message, ReceiveTimeout):
                self.set_receive_timeout(None)
            if self.stashes_signals and message != "release" and not self.world.is_calm:
                with suppress(MailboxFull):
                    return self.stash()
            action = self.action_for(message)
            return self.handle_slowly(action, None) if action in WAITS else self.act(action)

    def other_behaviour(self, message: Any, sender: Any) -> Any:
        if self.rng.randrange(3) == 0:
            self.unbecome()
        return self.receive(message, sender)

    def action_for(self, message: Any) -> str:
        """Check a message that is no job, and return what to do for it."""
        match message:
            case Own(owner=owner, action=action):
                self.require_own(owner is self.instance, "a timer or a pipe")
                return "nothing" if self.world.is_calm else action
            case PipeFailed(error=error):
                self.require_own(error.owner is self.instance, "a pipe")
            case ReceiveTimeout():
                self.require_own(self.has_receive_timeout, "the receive timeout")
            case Terminated(ref=ref) if ref.path.startswith(f"{self.ref.path}/"):
                self.require_own(ref in self.watched, f"Terminated for the child {ref.path}")
            case ChildFailed(ref=ref):
                is_own = ref in self.instance.child_refs
                self.require_own(is_own, f"ChildFailed for the child {ref.path}")
            case Notice(readers=readers):
                self.require_own(self.ref not in readers, "the subscription")
                readers.append(self.ref)
            case "release":
                self.unstash_all()
                self.reply_to_deferred()
        return self.rng.choice(["fail", "sleep"]) if self.world.has_fault(0.1) else "nothing"

    def handle_job(self, job: Job) -> Any:
        action = "nothing" if self.world.is_calm else job.action
        if action == "stash" and not job.was_stashed:
            job.was_stashed = True
            with suppress(MailboxFull):
                return self.stash()
        job.outcomes.append("handled")
        pool = self.instance.pool
        if job.is_passed_on and pool is not None and pool.is_alive:
            self.tell(pool, self.referee.job("nothing", pool, "tell", is_broken=False))
        if action in WAITS:
            return self.handle_slowly(action, job)
        if action == "defer" and job.verb == "ask":
            self.deferred.append((self.defer_reply(), job))
        self.act(action)
        return job

    @handler(concurrent=CALLS_MAX)
    async def handle_concurrently(self, job: Any) -> Any:
        job.outcomes.append("handled")
        self.running_calls += 1
        self.referee.require(self.running_calls <= CALLS_MAX, f"too many calls in {self.instance}")
        VARIABLE.set("set by a call")
        try:
            with self.referee.runs(self.instance, "a call") as code:
                await self.work_on(job, code)
        finally:
            self.running_calls -= 1
        return job

    # --- streams and cancellable methods ---

    def start_stream(self, job: Job, sender: Any) -> Any:
        if job.action == "stash" and not (job.was_stashed or self.world.is_calm):
            job.was_stashed = True
            with suppress(MailboxFull):
                return self.stash()
        if job.is_concurrent:
            return super().receive(Member.produce_concurrently(job), sender)
        method = Member.produce_slowly if job.action in WAITS else Member.produce
        return super().receive(method(job), sender)

    @handler
    def produce(self, job: Any) -> Iterator[int]:
        job.outcomes.append("handled")
        stream = job.stream
        with stream.runs(), self.referee.runs(self.instance, "a handler", job):
            yield from stream.make_items(0, stream.acts_after)
            self.act("nothing" if self.world.is_calm else job.action)
            yield from stream.make_items(stream.acts_after, stream.length)

    @handler
    async def produce_slowly(self, job: Any) -> AsyncIterator[int]:
        async with aclosing(self.produce_as("a handler", job)) as items:
            async for item in items:
                yield item

    @handler(concurrent=CALLS_MAX)
    async def produce_concurrently(self, job: Any) -> AsyncIterator[int]:
        async with aclosing(self.produce_as("a call", job)) as items:
            async for item in items:
                yield item

    async def produce_as(self, name: str, job: Job) -> AsyncIterator[int]:
        job.outcomes.append("handled")
        stream = job.stream
        with stream.runs(), self.referee.runs(self.instance, name, job) as code:
            for item in stream.make_items(0, stream.acts_after):
                yield item
            await self.work_on(job, code)
            for item in stream.make_items(stream.acts_after, stream.length):
                yield item

    async def work_on(self, job: Job, code: Code) -> None:
        action = "nothing" if self.world.is_calm else job.action
        await self.wait(action if action in WAITS else self.rng.choice(["", "sleep"]), code)
        self.act(action)

    @handler(cancellable=True)
    async def serve(self, job: Any) -> Any:
        return await self.serve_as("a handler", job)

    @handler(cancellable=True, concurrent=CALLS_MAX)
    async def serve_concurrently(self, job: Any) -> Any:
        return await self.serve_as("a call", job)

    async def serve_as(self, name: str, job: Job) -> Job:
        job.outcomes.append("handled")
        with self.referee.runs(self.instance, name, job) as code:
            await self.work_on(job, code)
        is_in_time = min(self.referee.now(), code.cancelled_at) <= job.leaves_at + ROUNDING_S
        self.referee.require(is_in_time, f"{job} goes on without its caller")
        return job

    # --- actions ---

    def reply_to_deferred(self) -> None:
        while self.deferred:
            reply, job = self.deferred.pop()
            reply.send(job)

    def act(self, action: str) -> None:
        delay_s = self.rng.choice(DELAYS_S)
        match action:
            case "fail" | "refuse":
                raise self.world.failure() if action == "fail" else Refusal()
            case "timer":
                self.schedule(delay_s, self.own_message())
            case "periodic timer":
                timer = self.schedule(delay_s, Own(self.instance, "yield"), every=1.0)
                asyncio.get_running_loop().call_later(6.0, timer.cancel)
            case "receive timeout":
                self.has_receive_timeout = True
                self.set_receive_timeout(delay_s + 20.0 * self.rng.randrange(2) + 2.0)
            case "pipe":
                self.pipe_to_self(_Work(delay_s, self.own_message()))
            case "watch" if (ref := self.world.any_actor()) is not None:
                self.watch_actor(ref)
            case "stash signals":
                self.stashes_signals = True
            case "unstash":
                self.stashes_signals = False
                self.unstash_all()
                self.reply_to_deferred()
            case "become":
                self.become(self.other_behaviour)
            case "tell" if (job := self.world.any_job("tell")) is not None:
                self.tell(job.target, job)
            case "stop":
                self.referee.stops(self.ref, "stop")
                self.stop()

    def own_message(self) -> Own:
        has_fault = self.world.has_fault(0.5)
        return Own(self.instance, self.rng.choice(self.world.actions) if has_fault else "nothing")

    async def handle_slowly(self, action: str, job: Job | None) -> Job | None:
        with self.referee.runs(self.instance, "a handler") as code:
            await self.wait(action, code)
            if code.cancelled_at == math.inf:
                self.check_variable()
        return job

    async def wait(self, action: str, code: Code) -> None:
        try:
            await self.wait_once(action)
        except asyncio.CancelledError:
            self.referee.cancelled(code)
            if action != "ignore cancel":
                raise
            await self.ignore_cancellations()

    async def wait_once(self, action: str) -> None:
        match action:
            case "yield":
                await asyncio.sleep(0)
            case "sleep" | "slow failure":
                await asyncio.sleep(self.rng.choice(DELAYS_S))
                if action == "slow failure":
                    raise self.world.failure()
            case "hang" | "ignore cancel":
                await asyncio.sleep(RELEASE_AT_S - self.referee.now())
            case "ask" | "send" if (job := self.world.any_job(action)) is not None:
                self.instance.has_asked_while_starting |= self.instance.is_below_a_start
                with suppress(TimeoutError):  # actors may wait for each other in a cycle
                    async with asyncio.timeout_at(RELEASE_AT_S):
                        await self.world.call(job, self.ref)

    async def ignore_cancellations(self) -> None:
        """Continue for a while, and then try to reach the next instance."""
        until = min(self.referee.now() + self.rng.choice([0.0, 0.5, 3.0, math.inf]), RELEASE_AT_S)
        while self.referee.now() < until - 1e-6:
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(until - self.referee.now())
        self.act(self.rng.choice(["timer", "pipe", "become", "receive timeout", "fail"]))


class HastyMember(Member, shutdown=CLASS_SHUTDOWN_S):
    pass


@dataclass
class _Work:
    """The work of a pipe. Unlike a coroutine, it need not be awaited."""

    delay_s: float
    result: Own

    def __await__(self):
        yield from asyncio.sleep(self.delay_s).__await__()
        if self.result.action == "slow failure":
            raise Failure(Directive.RESTART, self.result.owner)
        return self.result
