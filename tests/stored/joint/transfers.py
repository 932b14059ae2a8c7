"""A workload of transactions across keys, beside plain asks and concurrent methods.

- The sum of the balances in the store is the same after each commit.
- All answers, refusals too, fit one order of the calls that respects real time.
- A call has changed all its keys once, or none. A message is sent only by a stored change.

A *crowd* is several calls at once that have one key, and so share batches.

Each change appends the name of its call to the key's history. Each answer has the key's last entry.
"""

import asyncio
from collections import Counter
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from itertools import count, pairwise
from math import inf

from holon_actors import ActorNotFound, Entity, Rejected, StoredActor, StoredDict, handler, transact
from holon_actors.persistence.rows import EntityHead, Name, keys
from holon_actors.stored.shared.roster_rows import decode_entries
from holon_actors.stored.states.stored_fields import fields_and_notes
from tests.stored.fleet import EXPECTED_ERRORS, pick, read_fields

OPENING = 100
CEILING = 160


class Overdrawn(Exception):
    pass


@dataclass
class Book:
    cents: int = OPENING
    change_count: int = 0
    last_call: str = ""


@dataclass
class LargeBook(Book):
    entries: StoredDict[str, int] = field(default_factory=StoredDict)


class Booking:
    def show(self):
        return [self.key, self.state.change_count, self.state.last_call]

    def change(self, call):
        seen = self.show()
        self.state.change_count += 1
        self.state.last_call = call
        if isinstance(self.state, LargeBook):
            self.state.entries[str(self.state.change_count % 7)] = 1
        self.emit(call)
        return seen

    @handler
    def move(self, call: str, cents: int) -> list:
        if not 0 <= self.state.cents + cents <= CEILING:
            raise Overdrawn(*self.show())
        self.state.cents += cents
        if cents < 0:
            self.send(Notices.ref("all"), Notices.count())
        return self.change(call)

    @handler
    def touch(self, call: str) -> list:
        return self.change(call)

    @handler
    def read(self) -> list:
        return self.show()


class Purse(Booking, StoredActor[Book], raises=Overdrawn):
    @handler(concurrent=8)
    async def touch_later(self, call: str, wait_s: float) -> list:
        await asyncio.sleep(wait_s)
        return self.change(call)

    @handler(concurrent=8)
    async def read_later(self, wait_s: float) -> list:
        await asyncio.sleep(wait_s)
        return self.show()


class Vault(Booking, StoredActor[LargeBook], raises=Overdrawn):
    pass


class Safe(Booking, StoredActor[Book], raises=Overdrawn):
    """Its hook makes each undo an ordinary restart."""

    def started(self):
        self.opening_count = self.state.change_count


class Meter(Booking, StoredActor[Book], raises=Overdrawn, save_every=5):
    """It gets only transactions, whose turns are strict."""


class Till(Booking, Entity[Book]):
    pass


class Notices(StoredActor[Book]):
    @handler
    def count(self) -> None:
        self.state.change_count += 1


class Tin(StoredActor[Book]):
    """It has no row beside its head, so a plain write of it may be repeated after a conflict."""

    @handler
    def shift(self, cents: int) -> None:
        if self.state.cents + cents < 0:
            raise Rejected("empty")
        self.state.cents += cents


CLASSES = {"a": Purse, "b": Purse, "c": Purse, "m": Meter, "s": Safe, "t": Till, "v": Vault}
TINS = {f"tin-{number}": Tin for number in range(4)}


@dataclass
class Call:
    name: str
    written: list
    debit_count: int
    began_at: float
    ended_at: float | None = None  # This is None while the outcome is unknown.
    seen: list = field(default_factory=list)
    is_undone: bool = False


class Transfers:
    def __init__(self, fleet):
        self.fleet = fleet
        self.sim = fleet.sim
        self.calls = []
        self._numbers = count()
        # A plain write fences a late commit too, and so would hide a missing fence.
        self._has_plain_writes = fleet.choose("plain writes", False, True)
        self._is_calm = set(fleet.faults) <= {"deploy"}
        self._unhosted_until = inf  # Until then, the roster has last lacked a host of `Till`.
        self._crowd_size = fleet.choose("crowd", 5, 1)
        self._hot_keys = fleet.choose("hot keys", "a", "ab", "ms", "tv")

    async def run(self):
        fleet = self.fleet
        table = self.sim.store().table
        commit = table.commit

        def commit_and_add_up(writes):
            applied = commit(writes)
            self._check_sum()
            self._follow_roster()
            return applied

        table.commit = commit_and_add_up
        await fleet.start([Purse, Vault, Safe, Meter, Till, Notices, Tin])
        callers = [self._repeat(self._transact), self._repeat(self._transact_as_crowd)]
        callers += [self._repeat(self._ask_alone), self._repeat(self._shift)]
        await asyncio.gather(fleet.disturb(), *callers)
        await asyncio.sleep(40)
        fleet.check()
        await self._check_calls()

    def _check_sum(self):
        total = 0
        for key, cls in (CLASSES | TINS).items():
            row = self.fleet.rows.get(Name(cls.__name__, key).head)
            state = b"" if row is None else EntityHead.of(row.value).state
            total += fields_and_notes(state)[0]["cents"].stored if state else OPENING
        self.fleet.require(total == OPENING * len(CLASSES | TINS), f"the store has {total} cents")

    def _follow_roster(self):
        roster = keys.under(keys.HOST_ENTRIES)
        (rows,) = self.sim.store().table.read(self.sim.time(), [roster], []).rows
        if not any("Till" in listed.entry.names for listed in decode_entries(rows).values()):
            self._unhosted_until = inf
        elif self._unhosted_until == inf:
            self._unhosted_until = self.sim.time()

    # --- callers ---

    async def _repeat(self, call):
        while not (self.fleet.is_over or self.fleet.problems):
            await call()
            await asyncio.sleep(pick(self.sim, "pause", (0.01, 0.2, 1.2)))

    def _make_ref(self, caller, key):
        cls = (CLASSES | TINS)[key]
        return (self.fleet.engine if cls is Till else caller).ref(cls, key)

    async def _shift(self):
        caller = pick(self.sim, "caller", self.fleet.callers)
        payer, payee = (self._make_ref(caller, pick(self.sim, "tin", [*TINS])) for _ in range(2))
        try:
            await transact((payer, Tin.shift(-1)), (payee, Tin.shift(1)), timeout=8)
        except (*EXPECTED_ERRORS, Rejected):
            return

    async def _ask_alone(self):
        name = f"call-{next(self._numbers)}"
        key = pick(self.sim, "key", "abc")
        messages = [Purse.read(), Purse.read_later(0.05)]
        if self._has_plain_writes:
            messages += [Purse.touch(name), Purse.touch_later(name, 0.05)]
        message = pick(self.sim, "message", messages)
        call = self._begin(name, [(key, message)])
        try:
            call.seen = [await self.fleet.client.ref(Purse, key).ask(message, timeout=8)]
        except EXPECTED_ERRORS:
            return
        call.ended_at = self.sim.time()

    def _draw_keys(self, hot_key):
        others = [key for key in CLASSES if key != hot_key]
        drawn = [others.pop(self.sim.draw("key", len(others))) for _ in range(3)]
        if hot_key is not None:
            drawn[self.sim.draw("place of the hot key", 2)] = hot_key
        return drawn

    def _draw_asks(self, name, hot_key):
        one, two, three = self._draw_keys(hot_key)
        cents = pick(self.sim, "cents", (5, 20, 45))
        kinds = {
            "transfer": [(one, Purse.move(name, -cents)), (two, Purse.move(name, cents))],
            "split": [
                (one, Purse.move(name, -2 * cents)),
                (two, Purse.move(name, cents)),
                (three, Purse.move(name, cents)),
            ],
            "audit": [(one, Purse.read()), (two, Purse.read()), (three, Purse.read())],
            "copy": [(one, Purse.read()), (two, Purse.touch(name))],
        }
        return kinds[pick(self.sim, "kind", ("transfer", *kinds))]

    def _begin(self, name, asks):
        written = [key for key, message in asks if hasattr(message, "call")]
        debit_count = sum(getattr(message, "cents", 0) < 0 for _, message in asks)
        self.calls.append(Call(name, written, debit_count, self.sim.time()))
        return self.calls[-1]

    async def _transact_as_crowd(self):
        caller = pick(self.sim, "caller", self.fleet.callers)
        hot_key = pick(self.sim, "hot key", self._hot_keys)
        await asyncio.gather(*(self._transact(caller, hot_key) for _ in range(self._crowd_size)))

    async def _transact(self, caller=None, hot_key=None):
        name = f"call-{next(self._numbers)}"
        drawn = self._draw_asks(name, hot_key)
        call = self._begin(name, drawn)
        caller = caller or pick(self.sim, "caller", self.fleet.callers)
        asks = [(self._make_ref(caller, key), message) for key, message in drawn]
        ask_id = name if call.written and self.sim.draw("has id", 2) else None
        may_repeat = ask_id is not None or any(key == "t" for key, _ in drawn)
        for _ in range(1 if ask_id is None else 3):
            try:
                call.seen = await transact(*asks, id=ask_id, timeout=20)
            except Overdrawn as error:
                # An earlier attempt without an answer may still come, as with any ask.
                call.is_undone = self._is_calm or not may_repeat
                if not call.is_undone:
                    return
                call.seen = [error.args]
            except EXPECTED_ERRORS as error:
                # Several deploys at once can leave no host, and an entity's caller waits for none.
                had_no_host = self._unhosted_until >= call.began_at
                has_cause = not self._is_calm or (had_no_host and isinstance(error, ActorNotFound))
                self.fleet.require(has_cause, f"{name} has failed for no fault: {error!r}")
                continue
            call.ended_at = self.sim.time()
            return

    # --- the end ---

    async def _check_calls(self):
        fleet = self.fleet
        histories = {}
        for key, cls in CLASSES.items():
            ref = fleet.engine.ref(cls, key)
            ((_, change_count, _),) = await transact((ref, Purse.read()), timeout=60)
            histories[key] = [call async for _, call in ref.history()]
            assert change_count == len(histories[key]), f"{key} is stale at the end"
        counts = Counter((name, key) for key, names in histories.items() for name in names)
        debit_count = 0
        for call in self.calls:
            found = {counts[call.name, key] for key in call.written}
            allowed = [{0}, {1}] if call.ended_at is None else [{int(not call.is_undone)}]
            assert not found or found in allowed, f"{call.name} has counted {found} times"
            debit_count += call.debit_count * (found == {1})
        notice_count = (await read_fields(fleet.store, Notices, "all"))["change_count"]
        assert notice_count == debit_count, f"{debit_count} debits have sent {notice_count} notices"
        self._check_order(histories)

    def _check_order(self, histories):
        """The times at which calls have ended are nodes of the graph too."""
        order = TopologicalSorter()
        ends = sorted({call.ended_at for call in self.calls if call.ended_at is not None})
        for sequence in (*histories.values(), ends):
            for earlier, later in pairwise(sequence):
                order.add(later, earlier)
        for call in self.calls:
            order.add(call.name, *[end for end in ends if end < call.began_at][-1:])
            if call.ended_at is None:
                continue
            order.add(call.ended_at, call.name)
            for key, change_count, last_call in call.seen:
                seen, *later = ["", *histories[key]][change_count:] or [None]
                assert seen == last_call, f"{call.name} has seen a change that was undone"
                order.add(call.name, last_call)
                if later and later[0] != call.name:
                    order.add(later[0], call.name)
        try:
            order.prepare()
        except CycleError as error:
            cycle = [node for node in error.args[1] if isinstance(node, str)]
            raise AssertionError(f"no order of the calls explains {cycle}") from None
