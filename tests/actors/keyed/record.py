"""The keyed actor of the seeded properties, and a record from outside of all that it does.

Each check of the record is one guarantee of `docs/keyed-actors.md`.
"""

import asyncio
import math
from collections import Counter, defaultdict

from holon_actors import Actor, ActorError, handler

KEYS = [f"device-{number}" for number in range(10)]
# These keys also save from a timer and in slow handlers. The others show a lost last hook.
EAGER_KEYS = KEYS[::3]
# A host that wakes up may take this long to kill its old actors, which do nothing meanwhile.
WAKING_S = 2.6


def pick(sim, label, options):
    return options[sim.draw(label, len(options))]


class Record:
    """What the actors of all keys have done, and the database in which they keep their totals."""

    def __init__(self, sim):
        self.sim = sim
        self.violations = []
        self.actors = defaultdict(list)  # The instances of each key, oldest first.
        self.saved = Counter()
        self.handled = Counter()
        self.unhandled = set()  # The messages that were sent and not handled.
        self.latest_numbers = {}
        self.crashed = set()
        self.woken_at = defaultdict(lambda: -math.inf)  # When the last stall of each system ends.

    def may_keep_old_actors(self, system):
        return system in self.crashed or self.sim.time() <= self.woken_at[system] + WAKING_S

    def note_start(self, device):
        for old in self.actors[device.key]:
            old.replaced_at = min(old.replaced_at, self.sim.time())
            is_restart = old.ref is device.ref
            if not (is_restart or old.ref.has_stopped or self.may_keep_old_actors(old.system)):
                self.report(device, f"runs twice, also on {old.system.name}")
        self.actors[device.key].append(device)

    def note_work(self, device):
        if device.replaced_at < math.inf:
            self.report(device, "runs twice: an old actor works")

    def save(self, device):
        if device.total < self.saved[device.key]:
            self.report(device, "runs twice: its saved total goes back")
        self.note_work(device)
        self.saved[device.key] = device.total

    def save_in_last_hook(self, device, begun_at):
        """Save, unless the hook has begun before a stall and the key has moved since.

        The manual states that limit, and leaves it to a version in the store to reject the save.
        """
        has_stood_still = begun_at < self.woken_at[device.system]
        if not (has_stood_still and device.replaced_at < math.inf):
            self.save(device)

    def note_last_hook(self, device):
        if device.replaced_at < math.inf:
            self.report(device, "runs twice: an old actor begins a last hook")

    def note_message(self, device, source, number, sent_at):
        self.note_work(device)
        self.unhandled.discard((source, number))
        self.handled[device.key] += 1
        if sent_at > device.replaced_at:
            self.report(device, "runs twice: an old actor gets a new message")
        if device.replaced_at < math.inf:
            return
        if number <= self.latest_numbers.get((source, device.key), -1):
            self.report(device, f"gets message {number} of {source} out of order")
        self.latest_numbers[source, device.key] = number

    def report(self, device, problem):
        self.violations.append(
            f"{self.sim.time():.2f}: {device.key} on {device.system.name} {problem}"
        )


class Device(Actor, raises=ActorError):
    """Counts its messages, and saves the total after its `yield`."""

    def __init__(self, key, record):
        self.key = key
        self.record = record
        self.replaced_at = math.inf
        record.note_start(self)

    async def started(self):
        self.total = self.record.saved[self.key]
        self.schedule(0.5, Device.tick(), every=0.5)
        yield
        self.record.note_last_hook(self)
        begun_at = self.record.sim.time()
        await asyncio.sleep(pick(self.record.sim, "save", (0, 0, 0.3, 0.8)))
        self.record.save_in_last_hook(self, begun_at)

    def stopped(self):
        self.record.note_last_hook(self)

    def _work(self):
        if self.key in EAGER_KEYS:
            self.record.save(self)
        else:
            self.record.note_work(self)

    @handler
    def tick(self) -> None:
        self._work()

    @handler
    async def take(self, source: str, number: int, sent_at: float, work: str) -> None:
        self.record.note_message(self, source, number, sent_at)
        self.total += 1
        if work == "slow":
            await asyncio.sleep(0.4)
            self._work()
        elif work == "stop":
            self.stop()
        elif work == "ask" and self.key != KEYS[-1]:
            neighbour = self.system.cluster.ref(Device, KEYS[KEYS.index(self.key) + 1])
            await neighbour.ask(Device.locate(), timeout=30)

    @handler
    def stop_in(self, seconds: float) -> None:
        if seconds:
            self.schedule(seconds, Device.stop_in(0))
        else:
            self.stop()

    @handler
    def locate(self) -> str:
        self.record.note_work(self)
        return self.system.name

    @handler
    def read_total(self) -> int:
        return self.total
