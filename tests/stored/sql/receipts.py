"""Seeded calls of each kind that insert rows, under all faults of a `Fleet`, with real SQL tables.

- After each commit, each key has one row for each change of its state, and no other.
- A confirmed call has its rows once, and a refused or undone one has none.
- Only a call with a taken reference gets `RowRefused`. Without faults, there is no other error.
"""

import asyncio
import logging
from dataclasses import dataclass
from itertools import count

from holon_actors import Rejected, RowRefused, StoredActor, handler, transact
from holon_actors.persistence.rows import EntityHead, Name
from holon_actors.stored.states.stored_fields import fields_and_notes
from holon_actors.testing import Simulation
from tests.stored.fleet import EXPECTED_ERRORS, FAULTS, Fleet, pick

KEYS = ("a", "b", "c")
KINDS = ("ask", "ask with id", "async ask", "early reply", "send", "transaction", "no row")
TABLE = """
CREATE TABLE receipts (call text, till text, number integer, reference text UNIQUE);
INSERT INTO receipts (reference) VALUES ('taken')
"""


@dataclass
class Receipt:
    call: str
    till: str
    number: int
    reference: str | None


@dataclass
class Sales:
    count: int = 0
    visits: int = 0


class Till(StoredActor[Sales], tables={"receipts": Receipt}):
    @handler
    def sell(self, call: str, reference: str | None, is_void: bool) -> None:
        self.state.count += 1
        self.insert(Receipt(call, self.key, self.state.count, reference))
        if is_void:
            raise Rejected("void")

    @handler
    async def sell_slowly(self, call: str, reference: str | None, is_void: bool) -> None:
        await asyncio.sleep(0.01)
        self.sell(call, reference, is_void)

    @handler
    def sell_and_reply(self, call: str, reference: str | None, is_void: bool) -> None:
        self.reply(self.sell(call, reference, is_void))

    @handler
    def visit(self) -> None:
        self.state.visits += 1


@dataclass
class Call:
    name: str
    row_count: int
    is_taken: bool
    is_void: bool
    is_confirmed: bool = False

    @property
    def may_be_stored(self):
        return not (self.is_taken or self.is_void)


def _is_no_refusal(record):
    return "drops its unsaved changes" not in record.getMessage()


class Receipts:
    def __init__(self, fleet, kinds):
        self.fleet = fleet
        self.sim = fleet.sim
        self.calls = []
        self._store = fleet.sim.store()
        self._kinds = kinds
        self._numbers = count()

    async def run(self):
        fleet = self.fleet
        self._store.watch(self._check_numbers)
        if fleet.faults:  # After a commit without an answer, a refusal is nobody's answer.
            logger = logging.getLogger("holon_actors.durable")
            logger.filters.insert(0, _is_no_refusal)
            fleet.callback(logger.removeFilter, _is_no_refusal)
        await fleet.start([Till])
        await asyncio.gather(fleet.disturb(), self._call_in_crowds(), self._call_in_crowds())
        await asyncio.sleep(60)
        stored = dict(self._store.sql("SELECT call, count(*) FROM receipts GROUP BY 1"))
        for call in self.calls:
            allowed = {call.row_count, 0} if call.may_be_stored else {0}
            if call.is_confirmed:
                allowed = {max(allowed)}
            found = stored.get(call.name, 0)
            fleet.require(found in allowed, f"the rows are wrong: {call} has {found}")

    def _check_numbers(self, _node, writes):
        if not writes:
            return
        for key in KEYS:
            row = self.fleet.rows.get(Name("Till", key).head)
            state = b"" if row is None else EntityHead.of(row.value).state
            sold = fields_and_notes(state)[0]["count"].stored if state else 0
            query = "SELECT number FROM receipts WHERE till = ? ORDER BY rowid"
            numbers = [number for (number,) in self._store.sql(query, key)]
            is_right = numbers == [*range(1, sold + 1)]
            self.fleet.require(is_right, f"the rows are wrong: {key} has {sold} and {numbers}")

    async def _call_in_crowds(self):
        while not (self.fleet.is_over or self.fleet.problems):
            key = pick(self.sim, "key", KEYS)
            kinds = pick(self.sim, "kinds", [self._kinds, [pick(self.sim, "kind", self._kinds)]])
            await asyncio.gather(
                *[self._call(pick(self.sim, "kind", kinds), key) for _ in range(5)]
            )
            await asyncio.sleep(pick(self.sim, "pause", (0.01, 0.5, 2)))

    async def _call(self, kind, key):
        flaw = None if kind == "no row" else pick(self.sim, "flaw", [*[None] * 6, "taken", "void"])
        row_count = {"transaction": 2, "no row": 0}.get(kind, 1)
        call = Call(f"{kind} {next(self._numbers)}", row_count, flaw == "taken", flaw == "void")
        self.calls.append(call)
        try:
            await self._send(kind, key, call)
        except RowRefused as error:
            is_own = call.is_taken and error.is_duplicate
            self.fleet.require(is_own, f"a call has failed for another: {call} gets {error!r}")
        except Rejected:
            self.fleet.require(call.is_void, f"a call has failed for another: {call} is rejected")
        except EXPECTED_ERRORS as error:
            self.fleet.require(
                self.fleet.faults, f"a call has failed for another: {call}, {error!r}"
            )
        else:
            call.is_confirmed = True
            is_right = call.may_be_stored or kind == "send"
            self.fleet.require(is_right, f"the rows are wrong: {call} is confirmed")

    def _send(self, kind, key, call):
        caller = pick(self.sim, "caller", self.fleet.callers)
        till = caller.ref(Till, key)
        sale = (call.name, "taken" if call.is_taken else None, call.is_void)
        if kind == "transaction":
            other = caller.ref(Till, pick(self.sim, "key", KEYS))
            asks = (till, Till.sell(call.name, None, False)), (other, Till.sell(*sale))
            return transact(*asks, id=pick(self.sim, "id", (None, call.name)), timeout=30)
        if kind == "send":
            return self.fleet.client.ref(Till, key).send(Till.sell(*sale), id=call.name)
        if kind == "no row":
            return till.ask(Till.visit(), timeout=30)
        make = {"async ask": Till.sell_slowly, "early reply": Till.sell_and_reply}.get(
            kind, Till.sell
        )
        has_id = kind != "ask" and (kind == "ask with id" or pick(self.sim, "id", (False, True)))
        return till.ask(make(*sale), id=call.name if has_id else None, timeout=30)


def check_seed(seed, faults=FAULTS, kinds=KINDS):
    """Run some kinds of calls during some faults. Raises `AssertionError`."""

    async def scenario(sim):
        sim.store(sql=True).sql(TABLE)
        with Fleet(sim, faults) as fleet:
            await Receipts(fleet, kinds).run()
            fleet.check()

    Simulation(seed=seed, steps_max=10**7).run(scenario)
