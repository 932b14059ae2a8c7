"""A workload of keys that own jobs and follow a calendar: see `docs/stored-details.md`.

A desk takes orders. Each has a webhook, and an approval that a later message grants or cancels.
Messages come alone or in a transaction, and some are undone. The desk logs all that counts.
"""

import asyncio
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import count, pairwise

from holon_actors import Rejected, StoredActor, flow, flows, handler, transact
from holon_actors.durable import JobUpdate
from holon_actors.persistence.rows import entity_layouts, keys
from holon_actors.stored.queries.dead_letters import list_dead_letters
from tests.stored.fleet import EXPECTED_ERRORS, pick, read_fields

KEYS = ("ada", "bob")
TICK_S = 5
_ANSWERED_WITHIN_S = 300  # All faults are over by then.


@flow(key_concurrency=1)
async def webhook(key: str, order: str) -> None:
    Desk.webhooks[key].setdefault(order)


@flow(durable=True)
async def approval() -> list[str]:
    """Return all events, of which there should be one."""
    events = [await flows.wait_for_event("granted", str)]
    with suppress(TimeoutError):
        events.append(await flows.wait_for_event("granted", str, timeout=8))
    return events


@flow(durable=True)
async def trial(seconds: float) -> None:
    await flows.sleep(seconds)


@dataclass
class Log:
    orders: list[str] = field(default_factory=list)
    reports: list[str] = field(default_factory=list)
    ticks: list[float] = field(default_factory=list)


class Desk(StoredActor[Log], shutdown=2):
    """An order or an event that is named "undone" comes only from code that is undone."""

    webhooks = None  # Each run has its own: the orders of each key, by their first arrival.

    @handler
    def order(self, order: str, fails: bool = False) -> None:
        self.state.orders.append(order)
        self.submit(webhook, [self.key, order], key=self.key)
        self.cancel_job(order)  # There is no such job yet, and this must not hit the next.
        self.submit(approval, id=order, then=partial(Desk.report, order))
        self.remind("tick", Desk.tick(), cron=f"*/{TICK_S} * * * * *")
        if order.startswith("undone"):
            self.remind(order, Desk.report(order, JobUpdate(order, "reminded")), cron="* * * * * *")
        if fails:
            raise Rejected("no")

    @handler
    def decide(self, order: str, event: str | None, fails: bool = False) -> None:
        if event is None:
            self.cancel_job(order)
        else:
            self.send_event(order, "granted", event)
        if fails:
            raise Rejected("no")

    @handler
    def report(self, order: str, update: JobUpdate[list[str]]) -> None:
        self.state.reports.append(f"{order} {update.status} {update.result}")

    @handler
    def tick(self) -> None:
        self.state.ticks.append(flows.now().timestamp())


@dataclass
class Life:
    number: int = -1
    has_ended_trial: bool = False


class Member(StoredActor[Life]):
    """It deletes itself again and again, while the trial of its earlier life goes on."""

    late_reports = None  # Each run has its own list.

    @handler
    def start_over(self, number: int, seconds: float) -> None:
        self.delete()
        self.state.number = number
        self.submit(trial, seconds, then=partial(Member.end_trial, number))

    @handler
    def end_trial(self, number: int, update: JobUpdate) -> None:
        if number != self.state.number:
            self.late_reports.append(number)
        self.state.has_ended_trial = True

    @handler
    def check(self, refuses: bool) -> None:
        if refuses:
            raise Rejected("no")


class JobDesks:
    """Orders and decides, and compares the jobs with the logs."""

    def __init__(self, fleet):
        self.fleet = fleet
        self.sim = fleet.sim
        self.reports = defaultdict(list)  # What the confirmed decisions of each key lead to.
        self._numbers = count()

    async def run(self):
        fleet = self.fleet
        fleet.patch(Desk, "webhooks", defaultdict(dict))
        fleet.patch(Member, "late_reports", [])
        await fleet.start([Desk, Member], [webhook, approval, trial])
        callers = [self.order_until_over() for _ in range(3)]
        await asyncio.gather(fleet.disturb(), self.start_over_until_over(), *callers)
        await self.check()

    # --- callers ---

    async def call(self, key, make_message, *, is_undone):
        """Have a desk handle a message once, alone or in a transaction."""
        caller = pick(self.sim, "caller", self.fleet.callers)
        desk = caller.ref(Desk, key)
        call_id = f"call-{next(self._numbers)}"
        if self.sim.draw("is alone", 2):
            attempt = partial(desk.ask, make_message(fails=is_undone))
        else:
            other_part = (caller.ref(Member, "judge"), Member.check(is_undone))
            attempt = partial(transact, (desk, make_message()), other_part)
        ends_at = self.sim.time() + _ANSWERED_WITHIN_S
        while True:
            with suppress(*EXPECTED_ERRORS):
                with suppress(Rejected):
                    await attempt(timeout=3, id=call_id)
                return
            assert self.sim.time() < ends_at, f"{call_id} gets no answer"
            await asyncio.sleep(0.5)

    async def order_until_over(self):
        while not self.fleet.is_over:
            key = pick(self.sim, "key", KEYS)
            is_undone = self.sim.draw("is undone", 4) == 3
            order = f"{'undone' if is_undone else 'order'}-{next(self._numbers)}"
            await self.call(key, partial(Desk.order, order), is_undone=is_undone)
            if not is_undone:
                await self.decide(key, order)
            await asyncio.sleep(pick(self.sim, "pause", (0.3, 1.5)))

    async def decide(self, key, order):
        """Any desk may decide, as a call reaches any job."""
        if self.sim.draw("has undone decision", 3) == 2:
            undone_event = pick(self.sim, "undone event", ("undone", None))
            await self.call(key, partial(Desk.decide, order, undone_event), is_undone=True)
        event = pick(self.sim, "event", ("yes", None))
        decider = pick(self.sim, "decider", KEYS)
        await self.call(decider, partial(Desk.decide, order, event), is_undone=False)
        self.reports[key].append(f"{order} done ['yes']" if event else f"{order} cancelled None")

    async def start_over_until_over(self):
        while not self.fleet.is_over:
            message = Member.start_over(next(self._numbers), pick(self.sim, "trial", (0.1, 4)))
            with suppress(*EXPECTED_ERRORS):
                await self.fleet.ref(Member, "eve").ask(message, timeout=3)
            await asyncio.sleep(pick(self.sim, "life", (0.2, 2)))

    # --- the end ---

    async def count_rows(self, prefix):
        return (await self.fleet.store.read([], [keys.under(prefix)])).counts[0]

    async def check(self):
        store = self.fleet.store
        await asyncio.sleep(50)
        assert not await self.count_rows(entity_layouts.JOB_CALLS), "calls still wait"
        for key in KEYS:
            log = await read_fields(store, Desk, key)
            undone = [line for line in (*log["reports"], *Desk.webhooks[key]) if "undone" in line]
            assert not undone, f"an undone message of {key} has left {undone[0]}"
            assert [*Desk.webhooks[key]] == log["orders"], f"the webhooks of {key} are out of order"
            differing = set(log["reports"]) ^ set(self.reports[key])
            assert not differing, f"the reports of {key} differ: {sorted(differing)}"
            assert len(log["reports"]) == len(self.reports[key]), f"{key} has a report twice"
            if log["orders"]:
                check_ticks(key, log["ticks"], store.now())
        assert not Member.late_reports, "a job from before a delete has reported"
        life = await read_fields(store, Member, "eve")
        assert life["number"] < 0 or life["has_ended_trial"], "the last trial has not reported"
        assert not await list_dead_letters(store, None), "a call has become a dead letter"


def check_ticks(key, ticks, now):
    slots = [time // TICK_S for time in ticks]
    assert all(a < b for a, b in pairwise(slots)), f"a time of {key} has run twice: {ticks}"
    is_going_on = len(slots) >= 3 and slots[-3] + 2 == slots[-1] >= now // TICK_S - 2
    assert is_going_on, f"the reminder of {key} has left its calendar: {ticks[-3:]} at {now}"
