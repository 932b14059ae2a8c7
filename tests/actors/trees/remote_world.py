"""The nodes of a tree that spans them: what can be done to them, and their state at rest."""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import Iterator
from typing import Any

from holon_actors import ActorError, ActorRef, ActorSystem, MailboxFull
from holon_actors.testing import Simulation
from tests.actors.trees.remote_members import SLOW_S, Member, Observed, spawn
from tests.actors.trees.remote_plans import HOME, LABELS, WINDOW_S, RemotePlan
from tests.actors.trees.remote_referee import (
    CANCELLABLE,
    GROUP,
    STREAMS,
    Delivery,
    Instance,
    RemoteReferee,
)
from tests.actors.trees.streams import Stream

SEED = f"sim://{HOME}"
HEARTBEAT_S = 4.0  # most of the work of a run is heartbeats
REST_MAX_S = 30 * HEARTBEAT_S
POLL_S = 0.6
CLIENT = "client"  # a node outside of the cluster
PATIENCES_S = [0.0, 0.002, SLOW_S / 2, SLOW_S, 1.5 * SLOW_S]


class World:
    def __init__(self, sim: Simulation, root: RemotePlan) -> None:
        self.sim, self.rng, self.root = sim, sim.rng, root
        self.referee = Observed.referee = RemoteReferee(root, self.rng.choice([0.0, 0.01, 0.1]))
        self.home = sim.node(HOME, supervision=root.strategy, heartbeat=HEARTBEAT_S)
        self.referee.observe(self.home)
        self.hosts: dict[str, ActorSystem] = {}  # that run or are frozen
        self.joins: dict[str, asyncio.Task[Any]] = {}
        self.client: ActorSystem | None = None
        self.leaving: set[str] = set()
        self.tasks: list[asyncio.Task[None]] = []
        self.expects_balance = False
        self.has_stopped_workers = False  # a pool does not replace those

    # --- hosts ---

    def absent_hosts(self) -> list[str]:
        return [name for name in LABELS if name not in self.hosts]

    def eligible(self, plan: RemotePlan) -> list[str]:
        return [name for name in self.hosts if plan.allows(name)]

    def state_of(self, name: str) -> str | None:
        """Return the state of a member, as the home sees it."""
        return next((each.state for each in self.home.cluster.members if each.name == name), None)

    def add_host(self, name: str) -> asyncio.Task[None]:
        """Start a host, and return the task in which it joins the cluster."""
        sim = self.sim
        options = {"labels": LABELS[name], "heartbeat": HEARTBEAT_S}
        system = sim.restart(name) if name in sim.nodes else sim.node(name, **options)
        self.hosts[name] = system
        self.referee.observe(system)
        self.joins[name] = asyncio.create_task(system.cluster.join(SEED, timeout=REST_MAX_S))
        return self.joins[name]

    def crash(self, name: str) -> None:
        self.sim.crash(name)
        self.referee.crashed(name)
        del self.hosts[name]
        self.joins.pop(name).cancel()

    def shut_down(self, name: str, timeout_s: float = 30.0) -> None:
        self.leaving.add(name)
        self.joins[name].cancel()
        self.tasks.append(asyncio.create_task(self._shut_down(name, timeout_s)))

    async def _shut_down(self, name: str, timeout_s: float) -> None:
        await self.hosts[name].shutdown(timeout_s)
        left = [each for each in self.referee.living() if each.node == name]
        self.referee.require(not left, f"orphans after the shutdown of their host: {left}")
        self.crash(name)
        self.leaving.remove(name)

    def heal(self) -> None:
        self.sim.network.heal()
        for name in HOME, *self.hosts:
            self.sim.resume(name)

    # --- actors and messages ---

    def spawn_missing(self) -> list[ActorRef[Any]]:
        missing = [plan for plan in self.root.children if self.home.lookup(plan.path) is None]
        return [spawn(self.home, plan) for plan in missing]

    def actors(self) -> Iterator[tuple[Any, ActorRef[Any], RemotePlan]]:
        """Yield the snapshot, the reference and the plan of each actor of the tree at home."""
        for snapshot in self.home.snapshot():
            is_worker = snapshot.path.startswith("/user/pool/")
            plan = self.referee.plans.get("/user/pool/worker" if is_worker else snapshot.path)
            if plan is not None and (ref := self.home.lookup(snapshot.path)) is not None:
                yield snapshot, ref, plan

    def targets(self) -> list[tuple[ActorRef[Any], RemotePlan]]:
        return [(ref, plan) for _, ref, plan in self.actors() if plan.kind != "supervisor"]

    def instance_of(self, ref: ActorRef[Any]) -> Instance | None:
        address = str(ref.address)
        return next((each for each in self.referee.living() if each.actor == address), None)

    def post(
        self, action: str, ref: ActorRef[Any], plan: RemotePlan, verb: str = "tell"
    ) -> Delivery:
        if action in STREAMS and plan.routing == "broadcast":
            action = "nothing"
        delivery = self.referee.new_delivery(action, ref, plan, verb, is_from_host=False)
        if action == "watch" and plan.kind == "plain":
            # A restart drops the signals about an actor's own children.
            others = [each for _, each, _ in self.actors() if not each.path.startswith(ref.path)]
            delivery.watched = self.rng.choice(others) if others else None
        if delivery.may_leave:
            delivery.verb, delivery.is_awaited = "ask", True
            self.tasks.append(asyncio.create_task(self._wait_for(self._ask(delivery), delivery)))
        elif verb == "tell":
            ref.tell(delivery.job)
        else:
            delivery.is_awaited = True
            call = (
                asyncio.wrap_future(ref.ask_future(delivery.job, math.inf))
                if verb == "ask"
                else ref.send(delivery.job)
            )
            self.tasks.append(asyncio.create_task(self._wait_for(call, delivery)))
        return delivery

    async def _ask(self, delivery: Delivery) -> Any:
        """Read a stream, or ask a cancellable method, from home or from a third node."""
        job, ref = delivery.job, delivery.target
        if self.rng.randrange(3) == 0 and not self.referee.has_faults:
            self.client = self.client or self.sim.node(CLIENT, heartbeat=HEARTBEAT_S)
            ref = self.client.ref(ref.address)
        if job.action in CANCELLABLE:
            method = Member.serve if job.action == "cancellable" else Member.serve_concurrently
            async with asyncio.timeout(self.rng.choice([None, None, *PATIENCES_S])):
                return await ref.ask(method(job), math.inf)
        delivery.stream = Stream(self.rng, PATIENCES_S, self.referee.require)
        delivery.has_left = not await delivery.stream.read(ref, job)
        return job.number

    async def _wait_for(self, call: Any, delivery: Delivery) -> None:
        try:
            reply = await call
            replies = reply if delivery.is_broadcast and reply is not None else [reply]
            is_right = delivery.verb == "send" or set(replies) == {delivery.job.number}
            self.referee.require(is_right, f"the wrong reply {reply} to {delivery}")
        except ValueError, PermissionError:
            self.referee.require(delivery.handlers, f"the error of another message for {delivery}")
        except TimeoutError:
            self.referee.require(delivery.may_leave, f"{delivery} times out")
            delivery.has_left = True
        except MailboxFull:
            delivery.losses[:] = ["mailbox-full"]
        except ActorError as error:
            delivery.losses[:] = [type(error).__name__]
        delivery.is_awaited = False

    # --- at rest ---

    async def rest(self) -> None:
        """Heal all faults, wait until the tree is as it must be, and check the messages."""
        referee = self.referee
        self.heal()
        deadline, quiet_s, unrest = referee.now() + REST_MAX_S, 0.0, None
        while quiet_s <= WINDOW_S and referee.now() < deadline:
            before = referee.activity
            await asyncio.sleep(POLL_S)
            referee.verdict()
            unrest = next(self._unrest(), None if before == referee.activity else "no rest")
            quiet_s = quiet_s + POLL_S if unrest is None else 0.0
        referee.require(unrest is None, f"{unrest}")
        referee.check_outcomes(self.due(referee.deliveries))
        referee.check_order()
        referee.verdict()

    def due(self, deliveries: list[Delivery]) -> list[Delivery]:
        """Leave out the messages that may wait in a mailbox, as there is no host."""
        waiting = {plan for plan in self.referee.plans.values() if self.may_wait(plan)}
        return [delivery for delivery in deliveries if delivery.plan not in waiting]

    def may_wait(self, plan: RemotePlan) -> bool:
        """An actor without a host may also delay the starts of others in its tree."""
        while plan.parent.kind != "root":
            plan = plan.parent
        return any(
            len(self.eligible(each)) < (1 if each.is_at_home else 2)  # one has its parent
            for each in (plan, *plan.walk())
            if each.remote is not None
        )

    def _unrest(self) -> Iterator[str]:
        if self.leaving:
            yield f"the shutdown of {self.leaving} does not end"
        for system in self.home, *self.hosts.values():
            alive = {member.name for member in system.cluster.members if member.state == "alive"}
            if not alive >= {HOME, *self.hosts}:
                yield f"{system.name} has only the members {alive}"
        for snapshot, ref, plan in self.actors():
            yield from self._unrest_of(snapshot, ref, plan)
        yield from self._orphans()
        yield from self._wrong_groups()
        yield from self._wrong_rosters()
        yield from self._imbalance()
        for delivery in self.due(self.referee.deliveries):
            if (gap := self.referee.missing_outcome(delivery)) is not None:
                yield gap
            if self.referee.misses_notice(delivery):
                yield f"no Terminated for {delivery}"

    def _unrest_of(self, snapshot: Any, ref: Any, plan: RemotePlan) -> Iterator[str]:
        if plan.kind == "pool":
            if plan.children[0].is_per_node:
                yield from self._wrong_workers(ref, plan)
            return
        instance = self.instance_of(ref)
        if plan.remote is not None and not self.eligible(plan):
            if (snapshot.state, snapshot.node) != ("waiting", None):
                yield f"has no host, and does not wait: {snapshot}"
        elif instance is None or snapshot.state != "running" or snapshot.mailbox_depth:
            yield f"stuck: {snapshot}"
        elif snapshot.node != (plan.remote and f"sim://{instance.node}"):
            yield f"the snapshot shows {snapshot.node} for {instance}"

    def _wrong_workers(self, pool: Any, plan: RemotePlan) -> Iterator[str]:
        (worker,) = plan.children
        found = Counter(each.node for each in self.referee.living() if each.plan is worker)
        wanted = Counter(dict.fromkeys(self.eligible(worker), plan.size.count))
        if found - wanted or pool.size != found.total():
            yield f"too many workers: {dict(found)} and the size {pool.size}, not {dict(wanted)}"
        if wanted - found and not self.has_stopped_workers:
            yield f"too few workers: {dict(found)}, not {dict(wanted)}"

    def _orphans(self) -> Iterator[str]:
        at_home = {str(ref.address) for _, ref, _ in self.actors()}
        living = self.referee.living()
        for instance in living:
            is_owned = instance.actor in at_home or not instance.plan.is_at_home
            has_twin = sum(each.actor == instance.actor for each in living) > 1
            has_parent = instance.parent in living or instance.plan.parent.kind in ("root", "pool")
            if has_twin or not is_owned or not has_parent:
                yield f"an orphan stays: {instance}"

    def _imbalance(self) -> Iterator[str]:
        """Yield each actor that could move to a host with at least two fewer of its class."""
        if not self.expects_balance:
            return
        living = self.referee.living()
        placed = [actor for actor in living if actor.plan.remote and actor.plan.is_at_home]
        counts = Counter((actor.plan.kind, actor.node) for actor in placed)
        for actor in placed:
            kind = actor.plan.kind
            fewest = min(counts[kind, host] for host in self.hosts)
            if actor.plan.is_movable and counts[kind, actor.node] > fewest + 1:
                yield f"the hosts stay uneven: {dict(counts)}"

    def _wrong_rosters(self) -> Iterator[str]:
        members = {str(ref.address) for ref in self.home.cluster.groups.members(GROUP)}
        for instance in self.referee.living():
            if instance.plan.is_subscriber and instance.roster != members:
                yield f"{instance} has a wrong view of its group: {instance.roster ^ members}"

    def _wrong_groups(self) -> Iterator[str]:
        living = {each.actor for each in self.referee.living() if each.plan.kind == "plain"}
        waiting = {str(ref.address) for _, ref, _ in self.actors()}
        views = [
            {str(ref.address) for ref in system.cluster.groups.members(GROUP)}
            for system in (self.home, *self.hosts.values())
        ]
        for view in views:
            if view != views[0] or not living <= view:
                yield f"groups do not converge: {sorted((view ^ views[0]) | (living - view))}"
            if stale := [each for each in view - living - waiting if f"//{HOME}@" in each]:
                yield f"groups do not converge: {sorted(stale)} have ended"
