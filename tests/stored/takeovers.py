"""A workload that hosts and a client call: no reply is stale, and no key runs twice."""

import asyncio
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass
from itertools import count

from holon_actors import StoredActor, handler
from holon_actors.stored.queries import entity_queries
from tests.stored.fleet import EXPECTED_ERRORS, pick

KEYS = [f"key-{number}" for number in range(6)]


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
    steps = None  # Each run has its own `Steps`.

    def __init__(self, key):
        self.number = self.steps.start(key)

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


class Tallies:
    """Lets each host and a client call all keys."""

    def __init__(self, fleet):
        self.fleet = fleet
        self.sim = fleet.sim
        self.steps = Steps()
        self.confirmed = defaultdict(set)  # The totals that the replies of `add` have shown.
        self.attempts = Counter()
        self.problems = []
        self._numbers = count()

    async def run(self):
        fleet = self.fleet
        fleet.patch(Tally, "steps", self.steps)
        fleet.call_on_host = lambda host: self.call_until_over(host.system.cluster)
        await fleet.start([Tally])
        callers = (self.call_until_over(fleet), self.compare_until_over(fleet.client))
        await asyncio.gather(fleet.disturb(), *callers)
        await asyncio.sleep(10)
        await self.check(fleet.client)

    # --- callers ---

    async def call_until_over(self, keys):
        while not self.fleet.is_over:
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
        state = (await entity_queries.describe_entity(self.fleet.store, "Tally", key)).state
        return 0 if state is None else state["value"]

    async def compare_until_over(self, keys):
        """A change that the store has counts too, although nobody has got its reply."""
        while not self.fleet.is_over:
            for key in KEYS:
                with suppress(*EXPECTED_ERRORS):
                    stored = await self.read_stored(key)
                    if await keys.ref(Tally, key).ask(Tally.read(), timeout=1) < stored:
                        self.problems.append(f"{key} is stale: the store has a later total")
            await asyncio.sleep(0.1)

    # --- the end ---

    async def check(self, keys):
        assert not self.steps.overlaps, self.steps.overlaps[0]
        assert not self.problems, self.problems[0]
        for key in KEYS:
            total = await keys.ref(Tally, key).ask(Tally.read(), timeout=60)
            assert total == await self.read_stored(key), f"{key} is stale at the end"
            assert total >= max(self.confirmed[key], default=0), f"{key} has lost a change"
            assert total <= self.attempts[key], f"{key} has counted a change twice"
