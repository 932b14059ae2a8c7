"""Random trees of depth three under steady load, whose hosts are replaced or get company.

A `Supervisor` at home has *services*. A service passes each job down through two levels of
children, and may ask an earlier service first. Each actor has a *style* of passing a job on, and
may have *noise*: endless work that must not hold up a move. The last actor notes the job as done.
"""

import asyncio
import random
from collections import Counter

from holon_actors import (
    Actor,
    Child,
    OneForAll,
    OneForOne,
    Remote,
    RestForOne,
    Supervisor,
    remotable,
)

STRATEGIES = {cls.__name__: cls for cls in (OneForOne, OneForAll, RestForOne)}
STYLES = ("tell", "bare", "ask", "gather", "pipe", "defer", "thespian", "stash", "per_request")
NOISES = (None, None, "timer", "listener")
DONE = []


class Backend(Actor):
    """Answers by `tell`, a little later."""

    def receive(self, message, sender):
        if sender == self.ref:
            self.tell(*message)
        else:
            self.schedule(0.7, (sender, ("answer", message)))


class Request(Actor):
    def __init__(self, job):
        self.job = job

    def started(self):
        self.pipe_to_self(asyncio.sleep(0.6))

    def receive(self, message, sender):
        self.tell(self.parent, ("fetched", self.job))
        self.stop()


@remotable
class Stage(Actor):
    def __init__(self, levels, backend, needs=None):
        self.plan, *self.below = levels
        self.backend = backend
        self.needs = needs
        self.replies = {}
        self.is_occupied = False

    def started(self):
        if self.below:
            strategy = STRATEGIES[self.plan["strategy"]]()
            self.child = self.spawn(Stage, self.below, self.backend, supervision=strategy)
        if self.plan["noise"] == "timer":
            self.schedule(0.3, ("noise", 0), every=0.3)
        elif self.plan["noise"] == "listener":
            self.pipe_to_self(self.listen())

    async def listen(self):
        while True:
            await asyncio.sleep(0.3)
            self.ref.tell(("noise", 0))

    def receive(self, message, sender):
        kind, job = message
        return getattr(self, f"on_{kind}")(job)

    def on_noise(self, _):
        self.pipe_to_self(asyncio.sleep(0.5, ("ping", 0)))

    def on_ping(self, _):
        if self.below:
            self.tell(self.child, ("ping", 0))

    async def on_job(self, job):
        style = self.plan["style"]
        if self.is_occupied:
            return self.stash()
        await asyncio.sleep(0.05)
        if self.needs:
            await self.ask(self.system.ref(self.needs), ("ping", 0))
        if style in ("defer", "thespian"):
            self.replies[job] = self.defer_reply()
        if style == "thespian":
            self.tell(self.backend, job)
        elif style == "per_request":
            self.spawn(Request, job)
        elif style in ("pipe", "defer", "stash"):
            self.is_occupied = style == "stash"
            self.pipe_to_self(asyncio.sleep(0.25 if self.is_occupied else 0.9, ("fetched", job)))
        elif style == "gather":
            await asyncio.gather(self.pass_on(job))
        else:
            await self.pass_on(job)
        return ("ping", job)

    async def on_fetched(self, job):
        await self.pass_on(job)
        if job in self.replies:
            self.replies.pop(job).send(("ping", job))
        self.is_occupied = False
        self.unstash_all()

    on_answer = on_fetched

    async def pass_on(self, job):
        if not self.below:
            DONE.append(job)
        elif self.below[0]["style"] in ("defer", "thespian"):
            self.pipe_to_self(self.ask(self.child, ("job", job)))
        elif self.plan["style"] == "ask":
            await self.ask(self.child, ("job", job))
        elif self.plan["style"] in ("bare", "gather"):
            self.child.tell(("job", job))
        else:
            self.tell(self.child, ("job", job))


def random_service(rng, index, backend):
    levels = [
        {
            "style": rng.choice(STYLES),
            "noise": rng.choice(NOISES),
            "strategy": rng.choice(list(STRATEGIES)),
        }
        for _ in range(3)
    ]
    needs = None
    if index and rng.random() < 0.7:
        needs = f"holon://home@sim:home/user/top/s{rng.randrange(index)}"
    is_local = index > 0 and rng.random() < 0.25
    dispatcher = "loop" if is_local else Remote(rebalance=True)
    return Child(Stage, levels, backend, needs, name=f"s{index}", dispatcher=dispatcher)


async def deploy_under_load(sim, seed, timeout_s=30.0):
    """Return the jobs that were not done once, the failed asks, and whether a host lost work."""
    DONE.clear()
    rng = random.Random(seed)
    home = sim.node("home", ask_timeout=60)
    old = sim.node("old", ask_timeout=60)
    await old.cluster.join("sim://home")
    backend = home.spawn(Backend)
    services = [random_service(rng, index, backend) for index in range(3)]
    home.spawn(Supervisor, services, rng.choice(list(STRATEGIES.values()))(), name="top")
    await asyncio.sleep(1)
    asks = []

    async def load():
        while True:
            service = home.lookup(f"/user/top/s{len(asks) % 3}")
            asks.append(asyncio.create_task(service.ask(("job", len(asks)))))
            await asyncio.sleep(0.15)

    loading = asyncio.create_task(load())
    await sim.node("new", ask_timeout=60).cluster.join("sim://home")
    await asyncio.sleep(rng.choice([2, 6, 16]) + rng.random())  # Rebalancing begins after 5 s.
    report = await old.shutdown(timeout=timeout_s)
    loading.cancel()
    replies = await asyncio.gather(*asks, return_exceptions=True)
    await asyncio.sleep(20)

    counts = Counter(DONE)
    assert max(counts.values(), default=1) == 1
    lost = [job for job in range(len(asks)) if job not in counts]
    errors = [reply for reply in replies if isinstance(reply, Exception)]
    return lost, errors, bool(report.abandoned)
