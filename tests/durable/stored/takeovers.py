"""Hosts that share only a store, under seeded faults: no reply is stale, and no key runs twice."""

import asyncio
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass
from itertools import count

from holon_actors import ActorError, ClusterClient, StoredActor, handler
from holon_actors.durable import StoreUnavailable
from holon_actors.durable.admin import entity_queries
from holon_actors.durable.connection import connect
from holon_actors.testing import Constant, StoreProfile
from tests.durable.stored.scenarios import pick

FAULTS = (
    *("deploy", "kill", "power cut", "freeze", "blocked loop", "late commit"),
    *("cut links", "no store", "cut off", "slow store", "unanswered commits", "script"),
)
KEYS = [f"key-{number}" for number in range(6)]
EXPECTED_ERRORS = (ActorError, TimeoutError, StoreUnavailable)


class Steps:
    """Notices a step of an actor whose key has had a later actor."""

    def __init__(self):
        self.latest = {}
        self.overlaps = []
        self._numbers = count()

    def start(self, key):
        self.latest[key] = next(self._numbers)
        return self.latest[key]

    def note(self, actor, step):
        if actor.number != self.latest[actor.key]:
            self.overlaps.append(f"{actor.key} runs twice: {step} on {actor.system.name}")


@dataclass
class Total:
    value: int = 0


class Tally(StoredActor[Total]):
    def __init__(self, key, steps):
        self.steps = steps
        self.number = steps.start(key)

    def started(self):
        self.schedule(0.4, Tally.tick(), every=0.4)

    def stopped(self):
        self.steps.note(self, "a last hook")

    @handler
    def tick(self) -> None:
        self.steps.note(self, "a timer")

    @handler
    async def add(self) -> int:
        self.steps.note(self, "a message")
        await asyncio.sleep(0.01)
        self.steps.note(self, "the end of a wait")
        self.state.value += 1
        return self.state.value

    @handler
    def read(self) -> int:
        return self.state.value


class Run:
    def __init__(self, sim):
        self.sim = sim
        self.steps = Steps()
        self.hosts = []
        self.confirmed = defaultdict(set)  # The totals that the replies of `add` have shown.
        self.attempts = Counter()
        self.problems = []
        self.is_over = False
        self._numbers = count()
        self._has_bind = pick(sim, "bind", (True, True, False))
        self._connection = connect(sim.store())

    def add_host(self, *, has_bind=None):
        name = f"host-{next(self._numbers)}"

        async def start(system):
            system.cluster.host(Tally, self.steps, store=self.sim.store())
            await self.call_until_over(system.cluster)

        has_bind = self._has_bind if has_bind is None else has_bind
        self.sim.node(name, start=start, **({} if has_bind else {"bind": None}))
        self.sim.skew(name, drift=pick(self.sim, "drift", (0, -0.04, 0.04)))
        return name

    # --- callers ---

    async def call_until_over(self, keys):
        while not self.is_over:
            key = pick(self.sim, "key", KEYS)
            with suppress(*EXPECTED_ERRORS):
                await self.call(keys.ref(Tally, key), key)
            await asyncio.sleep(pick(self.sim, "pause", (0.02, 0.1, 0.5)))

    async def call(self, ref, key):
        least = max(self.confirmed[key], default=0)
        if self.sim.draw("adds", 2):
            self.attempts[key] += 1
            total = await ref.ask(Tally.add(), timeout=5, id=f"add-{next(self._numbers)}")
            if total in self.confirmed[key]:
                self.problems.append(f"{key} has lost a change: two have got the total {total}")
            self.confirmed[key].add(total)
        else:
            total = await ref.ask(Tally.read(), timeout=5)
        if total < least:
            self.problems.append(f"{key} is stale: it shows {total} after a confirmed {least}")

    async def read_stored(self, key):
        state = (await entity_queries.describe_entity(self._connection, "Tally", key)).state
        return 0 if state is None else state["value"]

    async def compare_until_over(self, keys):
        """A change that the store has counts too, although nobody has got its reply."""
        while not self.is_over:
            for key in KEYS:
                with suppress(*EXPECTED_ERRORS):
                    stored = await self.read_stored(key)
                    if await keys.ref(Tally, key).ask(Tally.read(), timeout=1) < stored:
                        self.problems.append(f"{key} is stale: the store has a later total")
            await asyncio.sleep(0.1)

    # --- faults ---

    async def inject(self, fault):
        sim = self.sim
        host = self.hosts.pop(sim.draw("host", len(self.hosts)))
        duration_s = pick(sim, "duration", (0.5, 4, 20))
        if fault in ("deploy", "kill", "power cut", "late commit"):
            await self.end_host(fault, host)
            host = self.add_host()
        elif fault in ("freeze", "blocked loop"):
            (sim.pause if fault == "freeze" else sim.busy)(host)
            await asyncio.sleep(duration_s)
            sim.resume(host)
        elif fault in ("cut links", "no store", "cut off"):
            others = {"cut links": self.hosts, "no store": ["store"]}
            await self.cut(host, others.get(fault, [*self.hosts, "store"]).copy(), duration_s)
        elif fault == "script":
            script = self.add_host(has_bind=False)
            await asyncio.sleep(duration_s)
            sim.crash(script)
        else:
            is_slow = fault == "slow store"
            profile = {"delay": Constant(0.3)} if is_slow else {"no_response": 0.2, "late": 0.3}
            sim.store().profile = StoreProfile(**profile)
            await asyncio.sleep(duration_s)
            sim.store().profile = StoreProfile()
        self.hosts.append(host)

    async def end_host(self, fault, host):
        sim = self.sim
        if fault == "deploy":
            await sim.node(host).shutdown()
        elif fault == "power cut":
            sim.network.isolate(host)
        elif fault == "late commit":
            sim.network.clog(host, "store", 1.5, one_way=True)
            await asyncio.sleep(0.25)
        sim.crash(host)

    async def cut(self, host, others, duration_s):
        for other in others:
            self.sim.network.cut(host, other)
        await asyncio.sleep(duration_s)
        for other in others:
            self.sim.network.mend(host, other)

    # --- the end ---

    async def check(self, keys):
        assert not self.steps.overlaps, self.steps.overlaps[0]
        assert not self.problems, self.problems[0]
        for key in KEYS:
            total = await keys.ref(Tally, key).ask(Tally.read(), timeout=60)
            assert total == await self.read_stored(key), f"{key} is stale at the end"
            assert total >= max(self.confirmed[key], default=0), f"{key} has lost a change"
            assert total <= self.attempts[key], f"{key} has counted a change twice"


async def no_reply_is_stale(sim, faults=FAULTS):
    """Let three hosts and a client call all keys, during two faults at a time."""
    run = Run(sim)
    run.hosts = [run.add_host() for _ in range(3)]
    client = ClusterClient(store=sim.store(), system=sim.node("client", bind=None))
    calling = asyncio.gather(run.call_until_over(client), run.compare_until_over(client))
    for _ in range(3):
        await asyncio.sleep(pick(sim, "calm", (0.1, 2, 6)))
        await asyncio.gather(*(run.inject(pick(sim, "fault", faults)) for _ in range(2)))
    await asyncio.sleep(3)
    run.is_over = True
    await calling
    await asyncio.sleep(10)
    await run.check(client)
