"""Runs a random tree with remote children and pools, on hosts that come, go and fail.

A run is a sequence of rounds, and the tree comes to rest after each. A *trial* is one event in the
midst of harmless messages, so its exact result is known. A *storm* has many events that overlap,
and only the rules of the referee and the state at rest are checked.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Any
from unittest.mock import patch

from holon_actors import (
    ActorFailed,
    ActorRef,
    ActorStopped,
    Directive,
    NodeUnreachable,
    OneForAll,
    PerNode,
    RestForOne,
)
from holon_actors.actors.placement.decisions import PROBATION_S
from holon_actors.testing import Simulation, eventually
from tests.actors.trees.remote_members import HARMFUL, HARMLESS, SHUTDOWN_S, SLOW_S, spawn
from tests.actors.trees.remote_plans import (
    BACKOFF_S,
    HOME,
    LABELS,
    RemotePlan,
    decide,
    random_tree,
    single_child,
)
from tests.actors.trees.remote_referee import Delivery, Instance
from tests.actors.trees.remote_world import HEARTBEAT_S, SEED, World

OPTIONS = {"check_determinism": False}  # of `explore`

LOSS_S = 2 * HEARTBEAT_S  # after which both sides have lost a link
PAUSES_S = [0.0, 0.0, 0.001, 0.003, 0.02, 0.3]
DISTURBANCES = ["crash", "shut down", "shut down", "pause", "busy", "cut", "slow", "heal"]
CONCURRENT = ["call", "cancellable call", "concurrent stream"]
IN_FLIGHT_MAX, IN_FLIGHT_SLOW = 256, 2


async def remote_trees(
    sim: Simulation,
    tree: Callable[[Random], RemotePlan] = random_tree,
    rounds: list[str] | None = None,
) -> None:
    """`rounds` has the names of the methods of `Round` to choose from."""
    rng = sim.rng
    world = World(sim, tree(rng))
    await world.home.cluster.join(SEED)
    for name in rng.sample(sorted(LABELS), rng.choice([2, 2, 3, 1, 0])):
        await world.add_host(name)
    for _ in range(rng.randint(1, 4)):
        if world.spawn_missing():
            await world.rest()
        await getattr(Round(world), rng.choice(rounds or ROUNDS))()
    await _finish(world)


async def _finish(world: World) -> None:
    referee = world.referee
    if world.rng.randrange(2):  # the messages that have waited for a host are due then
        for name in world.absent_hosts():
            await world.add_host(name)
        await world.rest()
    if world.rng.randrange(3) == 0:
        referee.expect_faults()
        world.sim.crash(HOME)
        referee.crashed(HOME)
        await asyncio.sleep(LOSS_S + SHUTDOWN_S)
    else:
        await world.home.shutdown(30, drain=world.rng.randrange(2) == 0)
        await asyncio.sleep(1)
        referee.check_outcomes(referee.deliveries)
    referee.require(not referee.living(), f"orphans stay after their home: {referee.living()}")
    for host in world.hosts.values():
        left = [each.path for each in host.snapshot() if each.path.startswith("/user")]
        referee.require(not left, f"orphans stay on {host.name}: {left}")
    referee.verdict()
    for task in world.tasks:
        task.cancel()
    for name in list(world.hosts):  # quicker than their shutdown without a seed
        world.crash(name)


class Round:
    """One trial or storm, with what was before it."""

    def __init__(self, world: World) -> None:
        self.world, self.rng, self.referee = world, world.rng, world.referee
        self.require = self.referee.require
        self.before = self.referee.living()
        self.refs = {str(ref.address): ref for _, ref, _ in world.actors()}
        self.earlier_failures = len(self.referee.failures)
        self.referee.begin_round()
        self.host = self.rng.choice(sorted(world.hosts)) if world.hosts else None

    @property
    def deliveries(self) -> list[Delivery]:
        return self.referee.deliveries[self.referee.round_began :]

    @property
    def failures(self) -> list[ActorFailed]:
        return self.referee.failures[self.earlier_failures :]

    async def traffic(self, actions: list[str] = HARMLESS) -> None:
        """Send some messages, often all to the pools and the actors on this round's host."""
        targets = self.world.targets()
        if self.rng.randrange(3):
            on_host = {each.actor for each in self.remote_children(self.host)}
            near = [e for e in targets if e[1].kind == "pool" or str(e[0].address) in on_host]
            targets = near[: self.rng.choice([1, 3])] or targets
        if targets and "nothing" in actions and self.rng.randrange(4) == 0:  # widens the window
            for _ in range(10):
                self.world.post("nothing", *targets[0])
            await asyncio.sleep(0.01)
        for _ in range(self.rng.choice([0, 3, 12, 12]) if targets else 0):
            verb = self.rng.choice(["tell", "tell", "ask", "ask", "send"])
            self.world.post(self.rng.choice(actions), *self.rng.choice(targets), verb)
        await asyncio.sleep(self.rng.choice(PAUSES_S))

    async def finish(self) -> None:
        await self.traffic()
        await self.world.rest()

    def lost(self) -> list[Delivery]:
        """Return the lost messages of the actors at home that are still alive."""
        return [
            delivery for delivery in self.deliveries if delivery.is_lost and self.survives(delivery)
        ]

    def survives(self, delivery: Delivery) -> bool:
        ref = self.refs.get(str(delivery.target.address))
        return ref is not None and ref.is_alive

    def require_no_loss(self, event: str) -> None:
        """A deferred reply ends with its instance, and a broadcast with a worker of its pool. A
        failure also cancels the running calls.
        """
        unfinished = ["defer", *CONCURRENT] if event == "a failure" else ["defer"]
        for delivery in self.lost():
            # The call of a stream waits for its reader before the generator starts.
            may_have_begun = delivery.handlers or delivery.stream
            is_deferred = delivery.job.action in unfinished and may_have_begun
            self.require(is_deferred or self.is_for_a_worker(delivery), f"{event} loses {delivery}")

    def require_finished_work(self, event: str) -> None:
        """Only the stop of its parent may end the deferred replies and pipes of a remote child."""
        for delivery in self.deliveries:
            if delivery.is_broadcast or not delivery.handlers:
                continue
            instance = delivery.handlers[0]
            has_lost_parent = instance.parent is not None and instance.parent.last_hook
            if instance.plan.remote and not has_lost_parent:
                is_finished = not delivery.has_open_pipe and not delivery.is_lost
                self.require(is_finished, f"{event} cancels the work of {delivery}")

    def is_for_a_worker(self, delivery: Delivery) -> bool:
        return delivery.is_broadcast and delivery.plan.children[0].is_per_node

    def require_no_change(self, event: str) -> None:
        ended = [each for each in self.before if each.last_hook is not None]
        self.require(not ended, f"{event} moves {ended}")
        self.require(not self.failures, f"{event} is a failure: {self.failures}")
        self.require(not self.lost(), f"{event} loses {self.lost()}")

    def successor(self, instance: Instance) -> Instance | None:
        later = self.referee.instances[self.referee.instances.index(instance) + 1 :]
        return next((each for each in later if each.actor == instance.actor), None)

    def remote_children(self, node: str | None = None) -> list[Instance]:
        return [
            each
            for each in self.before
            if each.plan.remote and each.actor in self.refs and node in (None, each.node)
        ]

    def siblings(self, instance: Instance) -> tuple[list[Instance], list[Instance]]:
        """Return the siblings that restart with an instance, and the others."""
        family = instance.plan.parent
        all_of = [e for e in self.before if e.plan.parent is family and e is not instance]
        if isinstance(family.strategy, RestForOne):
            position = family.children.index
            included = [each for each in all_of if position(each.plan) > position(instance.plan)]
        else:
            included = all_of if isinstance(family.strategy, OneForAll) else []
        return included, [each for each in all_of if each not in included]

    # --- trials ---

    async def handler_raises(self) -> None:
        plain = [each for each in self.remote_children() if each.plan.kind == "plain"]
        if not plain:
            return
        instance = self.rng.choice(plain)
        ref, strategy = self.refs[instance.actor], instance.plan.parent.strategy
        directive = self.rng.choice([Directive.RESTART, Directive.RESUME, Directive.STOP])
        self.world.has_stopped_workers |= directive is Directive.STOP
        await self.traffic()
        delivery = self.world.post(directive.value, ref, instance.plan)
        await self.finish()
        if not delivery.handlers:  # the mailbox was full
            return
        if strategy.decide is not decide:
            directive = Directive.RESTART
        if directive is Directive.RESTART and strategy.max_restarts == 0:
            return
        found = [(each.ref, each.directive, each.message) for each in self.failures]
        is_decided = found == [(ref, directive, delivery.job)]
        self.require(is_decided, f"the strategy decides {found}, not {directive}")
        self.require(ref.is_alive != (directive is Directive.STOP), f"{ref} after {directive}")
        included, others = self.siblings(instance)
        if directive is Directive.RESTART:
            for each in instance, *included:
                new = self.successor(each)
                self.require(new and new.node == each.node, f"a restart moves {each} to {new}")
        kept = others if directive is Directive.RESTART else [*included, *others]
        for each in [*kept, instance] if directive is Directive.RESUME else kept:
            self.require(each.last_hook is None, f"{directive} of {instance} ends {each}")
        if directive is not Directive.STOP:
            self.require_no_loss("a failure")

    async def host_is_lost(self) -> None:
        if (host := self.host) is None:
            return
        world, guests = self.world, self.remote_children(host)
        limit = await self.set_windows(guests)
        await self.traffic(HARMLESS if limit is None else ["slow"])
        self.referee.expect_faults()
        way = self.rng.choice([world.crash, world.sim.pause, world.sim.network.isolate])
        way(host)
        for guest in guests if limit is not None else ():
            for _ in range(limit + 3 if guest.plan.kind == "plain" else 0):
                world.post("nothing", self.refs[guest.actor], guest.plan)
        await self.traffic()
        await asyncio.sleep(LOSS_S + SHUTDOWN_S)
        if world.sim.nodes[host] == "up":
            left = [each for each in guests if each.last_hook is None]
            self.require(not left, f"orphans stay on a host that has lost their home: {left}")
        await self.finish()
        self.check_failures_of_loss(guests)
        self.check_messages_of_loss(guests, limit)

    async def set_windows(self, guests: list[Instance]) -> int | None:
        """Return how many messages may be in flight to each guest, or None to leave that open."""
        limit = self.rng.choice([None] * 6 + [IN_FLIGHT_SLOW] * 3 + [IN_FLIGHT_MAX])
        if limit is None or any(guest.plan.parent.kind == "pool" for guest in guests):
            return None
        actions = ["nothing"] * 300 if limit == IN_FLIGHT_MAX else ["nothing"] * 3 + ["slow"]
        for guest in guests:
            for action in actions if guest.plan.kind == "plain" else ():
                self.world.post(action, self.refs[guest.actor], guest.plan)
        await asyncio.sleep(5 * SLOW_S)
        return limit

    def check_failures_of_loss(self, guests: list[Instance]) -> None:
        failed = [str(e.ref.address) for e in self.failures if isinstance(e.error, NodeUnreachable)]
        supervised = [guest for guest in guests if not guest.plan.is_per_node]
        on_host = [each for each in self.before if each.node == self.host and each.plan.remote]
        for actor in set(failed) & set(self.refs) - {guest.actor for guest in supervised}:
            below = f"{self.refs[actor].path}/"
            is_escalated = any(each.plan.path.startswith(below) for each in on_host)
            self.require(is_escalated, f"the loss of {self.host} is a failure of {actor}")
        counts = Counter(guest.plan.parent for guest in supervised)
        for family, count in counts.items():
            own = [guest for guest in supervised if guest.plan.parent is family]
            if any(self.is_restarted_by_another(family, each.plan.parent) for each in on_host):
                continue
            wanted = 1 if family.restarts_groups else count
            found = sum(failed.count(guest.actor) for guest in own)
            self.require(found >= wanted, f"{own} do not fail with NodeUnreachable")
            if family.strategy.max_restarts:
                ended = [guest for guest in own if not self.refs[guest.actor].is_alive]
                self.require(not ended, f"one loss counts more than once, or stops {ended}")

    @staticmethod
    def is_restarted_by_another(family: RemotePlan, other: RemotePlan) -> bool:
        """Return whether a failure among the children of `other` may end those of `family`."""
        is_below = other is not family and family.path.startswith(f"{other.path}/")
        may_escalate = other is not family and other.strategy.max_restarts == 0
        return (is_below and other.kind != "root") or may_escalate

    def check_messages_of_loss(self, guests: list[Instance], limit: int | None) -> None:
        actors = {guest.actor for guest in guests}
        if any(guest.plan.parent.kind == "pool" for guest in guests):
            actors |= {actor for actor, ref in self.refs.items() if ref.path == "/user/pool"}
        in_flight: Counter[str] = Counter()
        for delivery in self.lost():
            actor = str(delivery.target.address)
            if (
                delivery.is_from_host
                or delivery.job.action == "defer"
                or self.is_for_a_worker(delivery)
            ):
                continue
            self.require(actor in actors, f"the loss of another host loses {delivery}")
            is_named = set(delivery.losses) <= {"node-lost", "NodeUnreachable", "mailbox-full"}
            self.require(
                is_named or not self.survives_alone(delivery), f"the wrong reason: {delivery}"
            )
            in_flight[actor] += not delivery.was_stashed
        most = max(in_flight.values(), default=0)
        self.require(limit is None or most <= limit, f"too many in flight: {most}, not {limit}")

    def survives_alone(self, delivery: Delivery) -> bool:
        """A pool outlives a worker that has exceeded its restart limit."""
        return delivery.plan.kind != "pool" or delivery.plan.strategy.max_restarts > 0

    async def host_shuts_down(self) -> None:
        if (host := self.host) is None:
            return
        guests = self.remote_children(host)
        await self.traffic()
        self.world.shut_down(host)
        await asyncio.sleep(self.rng.choice(PAUSES_S))
        await self.finish()
        self.require(not self.failures, f"a shutdown is a failure: {self.failures}")
        self.require_no_loss("a shutdown")
        self.require_finished_work("a shutdown")
        for guest in guests:
            ref, new = self.refs[guest.actor], self.successor(guest)
            if guest.plan.is_per_node or (guest.parent and guest.parent.last_hook):
                continue
            self.require(ref.is_alive, f"a shutdown stops {guest}")
            for each in self.siblings(guest)[0]:
                self.require(each.last_hook, f"{each} does not restart with {guest}")
            if new is not None and not self.world.may_wait(guest.plan):
                self.require(new.built_at - guest.ended_at < BACKOFF_S, f"{new} had a backoff")

    async def hosts_are_deployed(self) -> None:
        """Replace one host after the other."""
        world = self.world
        for host in sorted(world.hosts):
            await self.traffic()
            world.shut_down(host)
            await self.traffic()
            await eventually(lambda: not world.leaving, within=60)
            await world.add_host(host)
        await self.finish()
        self.require(not self.failures, f"a deploy is a failure: {self.failures}")
        self.require_no_loss("a deploy")
        self.require_finished_work("a deploy")

    async def host_is_broken(self) -> None:
        """A host shuts down, and its actors can start on only one of the two others."""
        world = self.world
        for host in world.absent_hosts():
            await world.add_host(host)
        await world.rest()
        old, broken = self.rng.sample(["b", "c"], 2)  # Every plan allows the host "a".
        self.referee.broken_hosts.add(broken)
        await self.traffic()
        world.shut_down(old)
        await self.finish()
        self.referee.broken_hosts.clear()
        ended = [event.ref for event in self.failures if event.directive is not Directive.RESTART]
        self.require(not ended, f"a broken host ends {ended}")
        self.require_no_loss("a broken host")

    async def host_takes_its_share(self) -> None:
        """For `rebalancing_tree`. The traffic goes on while the actors move."""
        world = self.world
        if not world.absent_hosts():
            world.shut_down(self.host)
            await eventually(lambda: not world.leaving, within=60)
        await world.add_host(self.rng.choice(world.absent_hosts()))
        await asyncio.sleep(PROBATION_S - 1)
        for _ in range(6):
            await self.traffic()
            await asyncio.sleep(0.3)
        world.expects_balance = True
        await self.finish()
        world.expects_balance = False
        self.require(not self.failures, f"a rebalancing is a failure: {self.failures}")
        self.require_no_loss("a rebalancing")
        self.require_finished_work("a rebalancing")

    async def host_is_busy(self) -> None:
        if self.host is None:
            return
        await self.traffic()
        if self.rng.randrange(3):
            self.world.sim.busy(self.host)
            await self.traffic()
            await asyncio.sleep(self.rng.choice([1.0, 1.5 * LOSS_S]))
        else:
            self.world.sim.network.reset(HOME, self.host)
        await self.finish()
        self.require_no_change("a busy host")

    async def host_is_suspect(self) -> None:
        """Another host loses this one, which refutes nothing for a while."""
        world, host = self.world, self.host
        others = sorted(set(world.hosts) - {host})
        if not others or any(each.plan.remote and not each.plan.is_at_home for each in self.before):
            return
        for other in others:
            world.sim.network.cut(host, other)
        with patch.object(world.hosts[host].cluster._membership, "_send", lambda *_: None):
            await eventually(lambda: world.state_of(host) == "suspect", within=10 * LOSS_S)
            await self.traffic()
            await asyncio.sleep(1.0)
        await self.finish()
        self.require_no_change("a suspect host")

    async def host_joins(self) -> None:
        world = self.world
        if not world.absent_hosts():
            return
        host = self.rng.choice(world.absent_hosts())
        backlog = [
            world.post("slow", ref, plan)
            for ref, plan in world.targets()
            if plan.kind == "pool" and self.shares_backlog(plan, host)
            for _ in range(90)
        ]
        await world.add_host(host)
        await self.finish()
        self.require_no_change("a join")
        taken = sum(each.node == host for delivery in backlog for each in delivery.handlers)
        is_shared = taken >= len(backlog) / len(world.hosts) / 2
        self.require(is_shared, f"{host} takes only {taken} of a backlog of {len(backlog)}")

    @staticmethod
    def shares_backlog(pool: RemotePlan, host: str) -> bool:
        (worker,) = pool.children
        is_shared = pool.routing not in ("consistent-hash", "broadcast") and not worker.mailbox
        return is_shared and worker.is_per_node and worker.allows(host)

    async def actor_is_spawned(self) -> None:
        world = self.world
        plan = single_child(world.root, f"s{len(self.referee.plans)}")
        self.referee.plans[plan.path] = plan
        loads = Counter(each.node for each in self.remote_children() if each.plan.kind == "plain")
        ref = spawn(world.home, plan)
        self.refs[str(ref.address)] = ref
        await self.finish()
        self.require_no_change("a spawn")
        # After a failed start, a host is avoided although it may have the fewest actors.
        if world.hosts and not self.referee.has_failed_starts:
            node = world.instance_of(ref).node
            is_least = loads[node] == min(loads[host] for host in world.hosts)
            self.require(is_least, f"{node} has not the fewest actors: {dict(loads)}")

    async def pool_is_resized(self) -> None:
        for ref, plan in self.world.targets():
            for _ in range(self.rng.randint(1, 3) if plan.kind == "pool" else 0):
                await self.traffic()
                self.resize(ref, plan)
        await self.finish()
        self.require(not self.failures, f"a resize is a failure: {self.failures}")
        self.require_no_loss("a resize")

    def resize(self, pool: ActorRef[Any], plan: RemotePlan) -> None:
        count = self.rng.randint(1, 3)
        size = PerNode(count) if isinstance(plan.size, PerNode) else count
        pool.resize(size)
        plan.size = size

    async def parent_stops(self) -> None:
        tops = [ref for ref in self.refs.values() if ref.path.count("/") == 2]
        if not tops:
            return
        top = self.rng.choice(tops)
        below = [each for each in self.before if each.plan.path.startswith(top.path)]
        await self.traffic()
        members = [each for each in below if each.plan.kind == "plain"]
        if members and self.rng.randrange(3) == 0:
            slow = self.rng.choice(members)
            self.world.post("hang", self.world.home.ref(slow.actor), slow.plan)
            await asyncio.sleep(SHUTDOWN_S / 3)
        top.stop()
        await self.traffic()
        await asyncio.sleep(3 * SHUTDOWN_S)
        left = [each for each in below if each.last_hook is None]
        self.require(not left and not top.is_alive, f"the stop of {top.path} is delayed: {left}")
        await self.world.rest()
        for instance in below:
            self.require(instance.last_hook == "stopped", f"{instance} misses its last hook")
            family = instance.plan.parent
            is_ordered = family.kind == "supervisor" and not self.referee.exceeds_shutdown_time
            for other in below if is_ordered else ():
                if other.plan.parent is family and other.plan.name > instance.plan.name:
                    is_in_order = other.ended_at <= instance.ended_at
                    self.require(is_in_order, f"{instance} stops out of order, before {other}")

    # --- storms ---

    async def storm(self) -> None:
        self.referee.expect_faults()
        spares_actors = self.rng.randrange(3) == 0
        self.world.has_stopped_workers |= not spares_actors
        actions = HARMLESS if spares_actors else HARMLESS * 4 + HARMFUL
        for _ in range(self.rng.randint(1, 12)):
            await self.traffic(self.rng.choice([actions, HARMLESS]))
            if spares_actors or self.rng.randrange(3):
                self.disturb_a_host()
            else:
                self.disturb_an_actor()
            await asyncio.sleep(self.rng.choice([*PAUSES_S, 1.0, 1.6 * HEARTBEAT_S, LOSS_S]))
        if self.rng.randrange(6) == 0:
            self.world.sim.pause(HOME)
            await asyncio.sleep(LOSS_S)
        self.world.heal()
        await asyncio.sleep(LOSS_S)
        await self.world.rest()

    def disturb_a_host(self) -> None:
        world, sim = self.world, self.world.sim
        host = self.rng.choice(sorted(LABELS))
        way = self.rng.choice(DISTURBANCES)
        if host not in world.hosts:
            world.add_host(host)
        elif way == "heal":
            world.heal()
        elif way == "cut":
            other = self.rng.choice(sorted({HOME, *world.hosts} - {host}))
            sim.network.cut(*self.rng.sample([host, other], 2), one_way=self.rng.random() < 0.3)
        elif way == "slow":
            sim.network.slow(HOME, host, extra_s=self.rng.choice([0.05, 1.0]))
        elif way in ("pause", "busy"):
            getattr(sim, way)(host)
        elif host not in world.leaving and way == "crash":
            world.crash(host)
        elif host not in world.leaving and sim.nodes[host] == "up":
            world.shut_down(host, self.rng.choice([30.0, 30.0, 0.1]))

    def disturb_an_actor(self) -> None:
        actors = list(self.world.actors())
        if not actors:
            return
        _, ref, plan = self.rng.choice(actors)
        if plan.kind == "pool" and self.rng.randrange(3):
            with suppress(ActorStopped):
                self.resize(ref, plan)
        else:
            self.rng.choice([ref.stop, ref.kill, lambda: ref.stop(drain=True)])()


MAIN_TRIALS = ["handler_raises", "host_is_lost", "host_shuts_down"]
TRIALS = [*MAIN_TRIALS, "host_is_busy", "host_is_suspect", "host_joins", "parent_stops"]
TRIALS += ["actor_is_spawned", "pool_is_resized", "hosts_are_deployed", "host_is_broken"]
# The other trials expect that only their own event moves an actor.
REBALANCING_ROUNDS = ["host_takes_its_share"] * 2 + [
    "hosts_are_deployed",
    "host_is_broken",
    "storm",
]
ROUNDS = [*TRIALS, *MAIN_TRIALS, *["storm"] * 5]
