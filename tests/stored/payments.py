"""A workload in which messages, jobs, ids and events count once: see `docs/stored-details.md`.

Each wallet appends unique entries to a list, and emits each of them too. A payment is an entry, a
message and a job. So the states, the histories, the jobs and the dead letters can check each other.
"""

import asyncio
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count, zip_longest

from holon_actors import HistoryGap, StoredActor, StoredDict, StoredRef, handler
from holon_actors.durable.admin import drop_messages
from holon_actors.persistence.rows import entity_layouts, keys
from holon_actors.stored.queries import entity_queries, pruning
from holon_actors.stored.queries.dead_letters import list_dead_letters
from holon_actors.stored.queries.message_drops import MessageNotFound
from tests.stored.fleet import EXPECTED_ERRORS, pick, read_fields

COMMANDS = ("drop", "prune")
KEPT_EVENTS = 5
# A simulated commit arrives some seconds late at most, so a row of this age is safe to prune.
PRUNED_AGE_S = 12
_ANSWERED_WITHIN_S = 300  # All faults are over by then.


@dataclass
class Book:
    """The entries alternate between an ordinary field and a `StoredDict`."""

    even: list[str] = field(default_factory=list)
    odd: StoredDict[int, str] = field(default_factory=StoredDict)

    def add(self, entry):
        if len(self.even) == len(self.odd):
            self.even.append(entry)
        else:
            self.odd[len(self.odd)] = entry
        return len(self.even) + len(self.odd)


class Wallet(StoredActor[Book], raises=PermissionError, shutdown=2):
    """An entry that starts with "undone" is made only by code that then fails."""

    failed_entries = None  # Each run has its own set.

    def append(self, entry):
        self.emit(entry)
        return self.state.add(entry)

    def transfer(self, verb, entry, to):
        self.send(to, Wallet.credit(entry))
        job_id = self.submit("mail", entry)
        return self.append(f"{verb} {entry} {to.key} {job_id}")

    @handler
    def pay(self, entry: str, to: StoredRef) -> int:
        return self.transfer("paid", entry, to)

    @handler
    async def pay_slowly(self, entry: str, to: StoredRef) -> int:
        position = self.transfer("paid", entry, to)
        await asyncio.sleep(0.3)
        return position

    @handler
    def pay_and_stop(self, entry: str, to: StoredRef) -> int:
        self.stop()
        return self.transfer("paid", entry, to)

    @handler
    async def pay_and_fail(self, entry: str, to: StoredRef) -> int:
        self.transfer("undone", entry, to)
        await asyncio.sleep(0.1)
        raise PermissionError

    @handler
    async def credit(self, entry: str, *, sender: StoredRef | None = None) -> None:
        number = int(entry.rpartition("-")[2])
        self.append(f"got {entry} {sender.key}")
        if number % 3 == 0:
            await asyncio.sleep(0.2)
        if number % 13 == 0 and entry not in self.failed_entries:
            self.failed_entries.add(entry)
            raise PermissionError


class QuickWallet(Wallet, save_every=2, keep_events=KEPT_EVENTS):
    pass


class Relay(StoredActor[Book]):
    """It deletes the state that its message would store, so `prune` removes its row."""

    @handler
    def pay(self, entry: str, to: StoredRef) -> None:
        self.delete()
        self.send(to, Wallet.credit(entry))


CLASSES = {"ada": Wallet, "bob": Wallet, "eve": QuickWallet, "max": QuickWallet}
METHODS = ("pay", "pay", "pay_slowly", "pay_and_stop", "pay_and_fail")


class Payments:
    """Pays and follows, while an operator may run commands."""

    def __init__(self, fleet):
        self.fleet = fleet
        self.sim = fleet.sim
        self.store = fleet.store
        self.replies = defaultdict(set)  # All replies to the id of an entry, by key and entry.
        self.relayed = []  # Each confirmed payment of the relay, as an entry and its recipient.
        self.followed = defaultdict(dict)  # What the follower of each key has seen, by number.
        self._numbers = count()

    async def run(self):
        fleet = self.fleet
        fleet.patch(Wallet, "failed_entries", set())
        fleet.patch(pruning, "_AGE_MIN_S", PRUNED_AGE_S)
        await fleet.start([Wallet, QuickWallet, Relay])
        async with asyncio.TaskGroup() as tasks:
            followers = [tasks.create_task(self.follow(key)) for key in CLASSES]
            payers = [self.pay_until_over() for _ in range(4)]
            others = (self.relay_until_over(), self.run_commands_until_over())
            await asyncio.gather(fleet.disturb(), *payers, *others)
            await self.check()
            for follower in followers:
                follower.cancel()

    def pick_wallet(self):
        key = pick(self.sim, "key", list(CLASSES))
        return self.fleet.ref(CLASSES[key], key)

    # --- callers ---

    async def ask_until_answered(self, ref, message, entry):
        ends_at = self.sim.time() + _ANSWERED_WITHIN_S
        while True:
            try:
                return await ref.ask(message, timeout=3, id=entry)
            except EXPECTED_ERRORS as error:
                last_error = error
            assert self.sim.time() < ends_at, f"{entry} gets no answer: {last_error}"
            await asyncio.sleep(0.5)

    async def pay_until_over(self):
        while not self.fleet.is_over:
            payer = self.pick_wallet()
            entry = f"payment-{next(self._numbers)}"
            method = pick(self.sim, "method", METHODS)
            message = getattr(Wallet, method)(entry, self.pick_wallet())
            with suppress(PermissionError):
                # A failed handler of `save_every` is undone only if its ask has an id.
                if method != "pay_and_fail" and self.sim.draw("has no id", 4) == 3:
                    with suppress(*EXPECTED_ERRORS):
                        await payer.ask(message, timeout=3)
                else:
                    await self.pay_twice(payer, message, entry)
            await asyncio.sleep(pick(self.sim, "pause", (0.1, 0.8)))

    async def pay_twice(self, payer, message, entry):
        for _ in range(2):
            reply = await self.ask_until_answered(payer, message, entry)
            self.replies[payer.key, entry].add(reply)
            await asyncio.sleep(pick(self.sim, "pause before the duplicate", (0, 0.6)))

    async def relay_until_over(self):
        relay = self.fleet.ref(Relay, "relay")
        while not self.fleet.is_over:
            entry = f"relayed-{next(self._numbers)}"
            to = self.pick_wallet()
            await self.ask_until_answered(relay, Relay.pay(entry, to), entry)
            self.relayed.append((entry, to.key))
            await asyncio.sleep(pick(self.sim, "pause of the relay", (1, PRUNED_AGE_S + 2)))

    async def follow(self, key):
        ref = self.fleet.ref(CLASSES[key], key)
        seen = self.followed[key]
        position = 0
        while True:
            try:
                async for number, entry in ref.history(after=position, follow=True):
                    assert number > position, f"the follower of {key} gets {number} again"
                    position = number
                    seen[number] = entry
            except HistoryGap as gap:
                first = gap.first
            assert CLASSES[key] is QuickWallet, f"the follower of {key} has a gap before {first}"
            assert first > position, f"the follower of {key} has seen more than is stored"
            position = first - 1

    # --- commands ---

    async def run_commands_until_over(self):
        while not self.fleet.is_over:
            await asyncio.sleep(pick(self.sim, "pause of the operator", (0.2, 0.7)))
            key = pick(self.sim, "key of a command", list(CLASSES))
            with suppress(MessageNotFound, *EXPECTED_ERRORS):
                if "drop" in self.fleet.faults:
                    await self.drop_any_message(CLASSES[key].__name__, key)
                if "prune" in self.fleet.faults:
                    await pruning.prune_deleted_keys(self.store, "Relay")

    async def drop_any_message(self, name, key):
        waiting = (await entity_queries.describe_entity(self.store, name, key)).messages
        if waiting:
            await drop_messages(self.store, name, key, [pick(self.sim, "message", waiting).id])

    # --- the end ---

    async def count_rows(self, prefix):
        return (await self.store.read([], [keys.under(prefix)])).counts[0]

    async def count_waiting_rows(self):
        prefixes = (b"I", b"W", entity_layouts.OUTBOX)  # messages, their markers, and jobs
        return sum([await self.count_rows(prefix) for prefix in prefixes])

    async def check(self):
        for _ in range(40):
            await asyncio.sleep(12)
            if not await self.count_waiting_rows():
                break
        assert not await self.count_waiting_rows(), "messages, markers or jobs still wait"
        await asyncio.sleep(12)  # A host looks this often for events that others have written.
        books = {}
        for key, cls in CLASSES.items():
            fields = await read_fields(self.store, cls, key)
            pairs = zip_longest(fields["even"], fields["odd"].values())
            books[key] = [entry for pair in pairs for entry in pair if entry is not None]
            await self.check_history(key, books[key])
        check_payments(books, self.replies)
        dead_letters = await list_dead_letters(self.store, None)
        assert "drop" in self.fleet.faults or not dead_letters, "a message has become a dead letter"
        dropped = [letter.message.value["entry"] for letter in dead_letters]
        check_messages(books, self.relayed, dropped)
        await self.check_jobs(books)

    async def check_history(self, key, entries):
        numbered = list(enumerate(entries, 1))
        keeps_all = CLASSES[key] is Wallet
        history = [event async for event in self.fleet.ref(CLASSES[key], key).history()]
        kept = numbered if keeps_all else numbered[-KEPT_EVENTS:]
        assert history == kept, f"the history of {key} differs from its state"
        seen = list(self.followed[key].items())
        is_complete = seen == numbered if keeps_all else seen[-1:] == numbered[-1:]
        assert set(seen) <= set(numbered), f"the follower of {key} has other events"
        assert is_complete, f"the follower of {key} lacks events"

    async def check_jobs(self, books):
        payments = [entry.split() for entries in books.values() for entry in entries]
        job_ids = [words[3] for words in payments if words[0] == "paid"]
        heads = await self.store.get([keys.head(job_id) for job_id in job_ids])
        assert all(heads), "the job of a payment is missing"
        job_count = await self.count_rows(keys.queue("mail"))
        assert job_count == len(job_ids), f"{len(job_ids)} payments have {job_count} jobs"


def check_payments(books, replies):
    for key, entries in books.items():
        counts = Counter(tuple(entry.split()[:2]) for entry in entries)
        for (verb, entry), times in counts.items():
            assert verb != "undone", f"a failed handler of {key} has left {entry}"
            assert times == 1, f"{key} has {verb} {entry} twice"
    for (key, entry), positions in replies.items():
        assert len(positions) == 1, f"{key} has answered {entry} twice, with {positions}"
        (position,) = positions
        stored = books[key][position - 1 : position]
        assert [line.split()[:2] for line in stored] == [["paid", entry]], f"{entry} is lost"


def check_messages(books, relayed, dropped):
    sent = defaultdict(list)  # by sender and recipient
    received = defaultdict(list)
    for entry, recipient in relayed:
        sent["relay", recipient].append(entry)
    for key, entries in books.items():
        for verb, entry, other_key, *_ in map(str.split, entries):
            if verb == "paid":
                sent[key, other_key].append(entry)
            else:
                received[other_key, key].append(entry)
    for pair in [*sent, *received]:
        for entry in received[pair]:
            assert entry in sent[pair], f"{entry} has arrived, although its change is not stored"
            assert entry not in dropped, f"{entry} counts, and is a dead letter too"
        expected = [entry for entry in sent[pair] if entry not in dropped]
        assert sorted(received[pair]) == sorted(expected), f"a message of {pair} has not arrived"
        assert received[pair] == expected, f"the messages of {pair} are out of order"
