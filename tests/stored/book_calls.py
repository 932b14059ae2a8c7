"""A workload of entities and stored actors, which clients, hosts, jobs and other keys call."""

# ruff: noqa: ASYNC110  # the time is virtual

import asyncio
import re
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import replace
from itertools import count

from holon_actors.durable import Entity, KeyReused, OutcomeUnknown, StoreUnavailable
from holon_actors.errors import ConfigError
from holon_actors.persistence.rows import keys
from holon_actors.persistence.rows.layouts import Head
from holon_actors.stored.queries.dead_letters import list_dead_letters
from holon_actors.testing.linearizability import Operation, check_linearizable
from tests.stored import books
from tests.stored.books import (
    OPENING,
    Book,
    Order,
    PlainActor,
    PlainEntity,
    SlowActor,
    SlowEntity,
)
from tests.stored.fleet import EXPECTED_ERRORS, PLANNED_FAULTS, RETENTION_S, read_fields

# Each has the classes of some keys.
COUNTERS = {f"counter-{cls.__name__}": cls for cls in books.CLASSES}  # Only asks change them.
ACCOUNTS = {"ada": PlainEntity, "bob": SlowEntity, "eve": PlainActor, "max": SlowActor}
FLAKY = {"flaky-entity": PlainEntity, "flaky-actor": PlainActor}  # Their messages fail once.
ERASED = {"erased-entity": PlainEntity, "erased-actor": PlainActor}
SAVERS = {"saving-entity": SlowEntity, "saving-actor": SlowActor}
CHANGED = COUNTERS | ACCOUNTS | FLAKY | ERASED | SAVERS
CLASSES = CHANGED | {"forwarder": SlowEntity, "relay": SlowEntity, "only-read": PlainEntity}

CALLS = (
    *["counter"] * 3,
    *("indirect", "transfer", "sends", "reminder", "job", "rejected", "erase", "one_id", "relay"),
    "save",
)

_ENDS_WITHIN_S = 600.0  # after the last fault


class Lengths:
    """The model of the counters: the length of a log."""

    def initial(self):
        return 0

    def partition(self, call):
        return call[0]

    def apply(self, length, call):
        _, verb, _ = call
        if verb == "add_if_even" and length % 2:
            return length, ("error", length)
        return (length, length) if verb == "count" else (length + 1, length + 1)


class Books:
    """Each call counts once and in its order, and the counters are linearizable."""

    def __init__(self, fleet):
        self.fleet = fleet
        self.sim = fleet.sim
        self.pick = fleet.pick
        self.runs = defaultdict(list)  # See `Book.note`.
        self.operations = {}  # Those on counters, by tag.
        self.applied = set()  # Tags, according to the callers.
        self.refused = set()
        self.sequences = []  # The tags that one task has sent to one key.
        self.events = {}  # Those of erased keys that a reader has seen, by key and number.
        self.tasks = []  # Each with the `Host` on which it runs, or None.
        self._calls = fleet.choose("calls", CALLS)
        self._tags = (f"#{number}" for number in count())

    async def run(self):
        fleet = self.fleet
        fleet.patch(Book, "workload", self)
        await fleet.start(books.CLASSES, books.FLOWS)
        await asyncio.gather(fleet.disturb(), self._start_callers())
        await self._wait_until_quiet()
        logs = {key: await self._by_name(key).ask(Order("read")) for key in CHANGED}
        self._check_counters(logs)
        self._check_logs(logs)
        await self._check_store(logs)
        await self._check_rows()

    async def _start_callers(self):
        fleet = self.fleet
        while not fleet.is_over:
            call = getattr(self, f"_{self.pick(*self._calls)}")
            host = self.pick(None, None, *fleet.hosts.values())
            start_task = asyncio.create_task if host is None else host.start_task
            self.tasks.append((start_task(self._call(call, host)), host))
            await asyncio.sleep(self.pick(0.001, 0.05, 0.3, 1))

    async def _call(self, call, host):
        try:
            await call(host)
        except ConfigError as error:
            # A system whose engine has stopped can no longer store a send.
            has_no_engine = host is not None and host.engine.state != "running"
            if not (has_no_engine and "does not have the store" in str(error)):
                raise

    async def _wait_until_quiet(self):
        """Wait for the callers that have not crashed, and for all stored work."""
        fleet = self.fleet
        ends_at = self.sim.time() + _ENDS_WITHIN_S
        while True:
            await asyncio.sleep(1)
            fleet.check()
            tasks = [task for task, host in self.tasks if host in (None, *fleet.hosts.values())]
            for task in tasks:
                if task.done():
                    task.result()
            jobs = self._list_jobs()
            work = [task for task in tasks if not task.done()]
            work += [key for key in fleet.rows if key[:1] in b"IJRW"]
            work += [job.id for job in jobs if job.status != "done"]
            if not work:
                return
            for job in jobs:
                await self._resume_if_stopped(job)
            assert self.sim.time() < ends_at, f"the work does not end: {work}"

    def _list_jobs(self):
        rows = self.fleet.rows.items()
        return [Head.of(row.value) for key, row in rows if re.fullmatch(b"j[^\0]*\0h", key)]

    async def _resume_if_stopped(self, job):
        """Only crashes can stop a job. Its ask outlasts deploys and outages."""
        if job.status not in ("paused", "failed"):
            return
        has_lost_hosts = "NodeUnreachable" in str(job.error)
        may_lose_hosts = not set(self.fleet.faults) <= {*PLANNED_FAULTS, "store down"}
        is_excused = may_lose_hosts and (has_lost_hosts or job.pause_reason == "poison")
        assert is_excused, f"the job {job.id} has stopped: {job.error}"
        await self.fleet.engine.resume(job.id, force=True)

    # --- references ---

    def _by_name(self, key):
        return self.fleet.engine.ref(CLASSES[key].__name__, key)

    def _ref(self, host, key):
        """Return any kind of reference for a host or a client, and whether it is an engine's."""
        cls = CLASSES[key]
        engine = self.fleet.engine if host is None else host.engine
        if issubclass(cls, Entity) or self.pick(True, False):
            return engine.ref(self.pick(cls, cls, cls.__name__), key), True
        return (self.fleet.client if host is None else host.system.cluster).ref(cls, key), False

    def _pick_recipient(self, group):
        key = self.pick(*group)
        return self.fleet.engine.ref(CLASSES[key], key)

    # --- callers ---

    async def _ask(self, host, key, order):
        """Return the reply, ("error", ...) for the handler's error, or None if it is unknown."""
        ref, _ = self._ref(host, key)
        ask_id = self.pick(None, order.tag)
        is_unknown = False
        for _ in range(1 if ask_id is None else 3):
            try:
                reply = await ref.ask(order, self.pick(30, 30, 1, 0.05), id=ask_id)
            except (*EXPECTED_ERRORS, OutcomeUnknown):
                is_unknown = True
            except ValueError as error:
                if is_unknown:
                    return None
                self.refused.add(order.tag)
                return ("error", *error.args)
            else:
                if order.verb != "count":
                    self.applied.add(order.tag)
                return reply
        return None

    async def _record(self, key, verb, tag, reply):
        began = Operation(tag, (key, verb, tag), None, self.sim.time())
        self.operations[tag] = began
        if (result := await reply) is not None:
            self.operations[tag] = replace(began, result=result, end=self.sim.time())

    async def _counter(self, host):
        key = self.pick(*COUNTERS)
        for _ in range(self.pick(1, 3)):
            verb = self.pick("count", "add", "add_if_even")
            tag = next(self._tags)
            await self._record(key, verb, tag, self._ask(host, key, Order(verb, tag)))

    async def _indirect(self, host):
        """Change a counter through an entity, or through a job."""
        to = self._pick_recipient(COUNTERS)
        tag = next(self._tags)
        await self._ask(host, "only-read", Order("count", next(self._tags)))
        if self.pick(True, False):
            reply = self._ask(host, "forwarder", Order("forward", tag, self._by_name(to.key)))
        else:
            reply = self._run_job(host, Order("add", tag, to))
        await self._record(to.key, "add", tag, reply)

    async def _run_job(self, host, order):
        engine = self.fleet.engine if host is None else host.engine
        with suppress(StoreUnavailable):
            await engine.submit(books.asking, order, id=order.tag)
            self.applied.add(order.tag)
            while Head.of(self.fleet.rows[keys.head(order.tag)].value).status != "done":
                await asyncio.sleep(0.3)
            return await engine.job(order.tag)
        return None

    async def _ask_account(self, host, verb, number):
        order = Order(verb, next(self._tags), self._pick_recipient(ACCOUNTS), number)
        await self._ask(host, self.pick(*ACCOUNTS), order)

    async def _transfer(self, host):
        amounts = [self.pick(1, 4, 9) for _ in range(3)]
        await asyncio.gather(*(self._ask_account(host, "transfer", amount) for amount in amounts))

    async def _reminder(self, host):
        await self._ask_account(host, self.pick("arm", "arm", "repeat"), self.pick(0, 0.1, 1, 4))

    async def _rejected(self, host):
        await self._ask_account(host, "post", 0)

    async def _job(self, host):
        await self._ask_account(host, "start", self.pick(0, 1))

    async def _erase(self, host):
        key = self.pick(*ERASED)
        ref, _ = self._ref(host, key)
        with suppress(*EXPECTED_ERRORS):
            for verb in self.pick(["add", "erase"], ["erase", "add"], ["add"], ["erase"]):
                tag = next(self._tags)
                await self.pick(ref.ask, ref.send)(Order(verb, tag), id=tag)
                if host is None:
                    await self._follow(key)

    async def _follow(self, key):
        async for number, event in self._by_name(key).history():
            first = self.events.setdefault((key, number), event)
            self.fleet.require(first == event, f"{first} and {event} have the same number")

    async def _one_id(self, host):
        """Use one id in asks and sends at the same time."""
        key = self.pick(*ACCOUNTS)
        tag = next(self._tags)
        verbs = [self.pick("ask", "send") for _ in range(self.pick(2, 3, 4))]

        async def call(verb):
            await asyncio.sleep(self.pick(0, 0, 0.002, 0.01, 0.3))
            ref, _ = self._ref(host, key)
            try:
                await getattr(ref, verb)(Order("add", tag), id=tag)
            except KeyReused:
                is_right = verb == "ask" and "send" in verbs
                self.fleet.require(is_right, f"{verb} of {verbs} has raised KeyReused")
            except EXPECTED_ERRORS:
                return
            else:
                self.applied.add(tag)

        await asyncio.gather(*map(call, verbs))

    async def _relay(self, host):
        """Let an entity send in one handler, and ask in a later one."""
        ref, _ = self._ref(host, "relay")
        to = self._by_name(self.pick(*ACCOUNTS))
        tag = next(self._tags)
        with suppress(*EXPECTED_ERRORS):
            await ref.ask(Order("relay", tag, to))
            self.applied.add(tag)
            has_arrived = await ref.ask(Order("verify", tag, to))
            self.fleet.require(has_arrived, f"an entity's ask overtakes its send of {tag}")

    async def _sends(self, host):
        key = self.pick(*ACCOUNTS, *FLAKY)
        verb = "flaky" if key in FLAKY else "add"
        ref, is_of_engine = self._ref(host, key)
        sent = []
        self.sequences.append((key, sent))
        with suppress(*EXPECTED_ERRORS):
            for tag in [next(self._tags) for _ in range(self.pick(1, 2, 3))]:
                for send_id in self.pick([None if is_of_engine else tag], [tag], [tag, tag]):
                    await ref.send(Order(verb, tag), id=send_id)
                self.applied.add(tag)
                sent.append(tag)
            log = await self._ref(host, key)[0].ask(Order("read"))
            is_behind = key in FLAKY or set(sent) <= set(log)
            self.fleet.require(is_behind, f"an ask of {key} is handled before the sends {sent}")

    async def _save(self, host):
        key = self.pick(*SAVERS)
        ref, _ = self._ref(host, key)
        tag = next(self._tags)
        with suppress(ValueError, OutcomeUnknown, *EXPECTED_ERRORS):
            if self.pick(True, False):
                await ref.ask(Order("save_halfway", f"asked{tag}"), id=self.pick(None, tag))
            else:
                await ref.send(Order("save_halfway", tag, None, self.pick(0, 0, 1)), id=tag)
                self.applied.add(tag)

    # --- checks ---

    def _check_counters(self, logs):
        """Calls whose outcome is unknown are left out unless they were applied."""
        history = [
            each
            for tag, each in self.operations.items()
            if each.end is not None or tag in logs[each.call[0]]
        ]
        now = self.sim.time()
        history += [Operation(e, (e, "count", ""), len(logs[e]), now, now) for e in COUNTERS]
        verdict = check_linearizable(history, Lengths())
        assert verdict, f"not linearizable: {verdict.explanation}"

    def _check_logs(self, logs):
        entries = Counter(entry for log in logs.values() for entry in log)
        assert not (twice := [e for e, n in entries.items() if n > 1]), f"applied twice: {twice}"
        tags = {entry.split()[-1] for entry in entries}
        assert self.applied <= tags, f"acknowledged, but lost: {self.applied - tags}"
        assert not self.refused & tags, f"refused, but applied: {self.refused & tags}"
        for cause, effects in (("armed", ["fired"]), ("submitted", ["began", "ran", "reported"])):
            for effect in effects:
                wanted, found = (set(_after(each, entries)) for each in (cause, effect))
                assert wanted == found, f"{cause} {wanted}, but {effect} {found}"
        assert not _after("rejected", entries)
        for key, sent in self.sequences:
            assert [tag for tag in logs[key] if tag in sent] == sent, "sends out of order"
        for source in ACCOUNTS:
            for tag in _after("ran", logs[source]):
                is_behind = logs[source].index(f"began {tag}") < logs[source].index(f"ran {tag}")
                assert is_behind, f"the ask of the job {tag} overtakes its send"
            for to in ACCOUNTS:
                sent = _after(f"sent {to}", logs[source])
                received = _after(f"received {source}", logs[to])
                assert sent == received, f"sent {sent}, but received {received}"

    async def _check_store(self, logs):
        store = self.fleet.store
        states = [await read_fields(store, cls, key) for key, cls in ACCOUNTS.items()]
        total = sum(state["amount"] for state in states)
        assert total == OPENING * len(ACCOUNTS), f"the total has changed to {total}"
        for key, log in logs.items():
            events = [event async for event in self._by_name(key).history()]
            first = events[0][0] if events and key in ERASED else 1
            assert events == [*enumerate(log, first)], f"the history of {key} is not its log"
        for key in ERASED:
            await self._follow(key)
        entries = [entry for log in logs.values() for entry in log]
        unfinished = set(_after("saved", entries)) - set(_after("finished", entries))
        expected = [f"rejected {tag}" for tag in _after("posted", entries)]
        expected += [tag for tag in unfinished if not tag.startswith("asked")]
        found = [letter.message.value["tag"] for letter in await list_dead_letters(store, None)]
        assert sorted(found) == sorted(expected), f"the dead letters are {found}, not {expected}"

    async def _check_rows(self):
        """When all has expired, no id, token or job is left."""
        fleet = self.fleet
        for _ in range(3):  # The ids of a job outlast it.
            fleet.clock.jump(8 * 24 * RETENTION_S)
            await asyncio.sleep(15)
        await fleet.stop_all()
        kept = (b"v", keys.LEASES)  # These rows are about the store, the classes and the worker.
        left = [key for key in fleet.rows if key[:1] not in b"HSENDT" and not key.startswith(kept)]
        assert not left, f"rows are left after the retention: {left}"


def _after(prefix, entries):
    return [each.split()[-1] for each in entries if each.startswith(f"{prefix} ")]
