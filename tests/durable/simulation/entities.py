"""The scenarios of entities: random calls under random faults, failover and rolling restarts."""

# ruff: noqa: ASYNC110  # the time is virtual

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from dataclasses import replace
from itertools import count

from holon_actors import ActorNotFound, AskTimeout, NodeUnreachable
from holon_actors.durable import DurableEngine, EntityRef, KeyReused, StoreUnavailable
from holon_actors.durable.rows import entity_layouts, keys
from holon_actors.durable.rows.entity_layouts import EntityHead, Name
from holon_actors.testing.linearizability import Operation, check_linearizable
from tests.durable.simulation.books import OPENING, Library, Order, adding, job
from tests.durable.simulation.cluster import LEASE_S, Cluster
from tests.durable.simulation.referee import Referee
from tests.support.soak import SOAK

COUNTERS = [EntityRef("Plain", "counter"), EntityRef("Slow", "counter")]  # only asks change them
ACCOUNTS = [EntityRef("Plain", "ada"), EntityRef("Plain", "bob"), EntityRef("Slow", "eve")]
FLAKY = EntityRef("Plain", "flaky")  # its stored messages fail once
UNCHANGED = [EntityRef("Slow", "forwarder"), EntityRef("Plain", "only read")]
ERASED = EntityRef("Plain", "erased")  # it deletes itself now and then
RELAY = EntityRef("Slow", "relay")  # it sends in one turn, and asks in a later one
CALLS = (
    *["counter"] * 3,
    *("indirect", "transfer", "sends", "reminder", "job", "rejected", "erase", "one_id", "relay"),
)

_ENDS_WITHIN_S = 600.0  # after the last fault
_UNAVAILABLE = (StoreUnavailable, AskTimeout, NodeUnreachable, ActorNotFound)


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


class _Referee(Referee):
    def emit(self, record):
        if "is now a dead letter: 'Rejected" not in record.getMessage():
            super().emit(record)


class Hosts(Cluster):
    """Engines that host entities, with faults also on the links between them."""

    def __init__(self, sim, *, idle_timeout=None, max_active=None):
        self.sim, referee = sim, _Referee(sim)
        self.library = library = Library(sim, referee, idle_timeout or self.pick(120, 1, 0.1))
        max_active = max_active or self.pick(100, 2, 1)
        super().__init__(
            sim, referee, [job, adding], entities=library.classes, max_active=max_active
        )
        self.linked_client = DurableEngine(sim.store(), system=sim.node("client"), retention="1h")

    async def start_all(self, number):
        nodes = [f"node-{at}" for at in range(number)]
        for node in nodes:
            await self.start_and_wait(node)
        return nodes

    @property
    def classes(self):
        """The entity classes of the engines that start from now on."""
        return self._options["entities"]

    @classes.setter
    def classes(self, classes):
        self._options["entities"] = classes

    async def start_and_wait(self, node):
        self.engines.pop(node, None)
        self.start(node)
        while node not in self.running:
            await asyncio.sleep(0.05)

    @property
    def running(self):
        up = [node for node in self.engines if self.sim.nodes[node] != "crashed"]
        return [node for node in up if self.engines[node].state == "running"]

    async def disturb(self, seconds):
        await asyncio.gather(super().disturb(seconds), self._break_links(seconds), self._join())

    async def _join(self):
        await asyncio.sleep(self.pick(0.5, 2))
        if self.pick(False, True):
            self.start("joined")

    async def _break_links(self, seconds):
        network, end = self.sim.network, self.sim.time() + seconds
        while self.sim.time() < end:
            await asyncio.sleep(self.pick(0.05, 0.3, 1))
            host = self.pick(*self.engines)
            other = self.pick("client", *(each for each in self.engines if each != host))
            pair, fault = self.pick((host, other), (other, host)), self.pick("reset", "clog", "cut")
            if fault == "clog":
                network.clog(*pair, self.pick(0.2, 1, 4), one_way=True)
                await asyncio.sleep(0.1)
            if fault == "cut":
                network.cut(*pair, one_way=self.pick(False, True))
                await asyncio.sleep(self.pick(0.2, 1, 4))
                network.mend(*pair)
            elif self.pick(True, fault == "reset"):
                network.reset(*pair)


class _HostsWithTakeover(Hosts):
    async def disturb(self, seconds):
        await asyncio.sleep(1)
        node = max(self.running, key=lambda each: self.engines[each]._entities.host.active.count)
        await self.pick(self._cut, self._hold, self._pause)(node, seconds - 1.5)


async def random_calls(sim):
    """Call entities from clients, hosts, jobs and other entities, and check all guarantees."""
    hosts = Hosts(sim)
    with hosts.referee.watching_the_log():
        await _Run(hosts, CALLS).run(seconds=hosts.pick(2, 4, 8))


async def takeovers(sim, calls=CALLS):
    """The same, while an owner goes on running without the store until it has lost its entities."""
    hosts = _HostsWithTakeover(sim, idle_timeout=120, max_active=100)
    with hosts.referee.watching_the_log():
        await _Run(hosts, calls).run(seconds=LEASE_S + 4)


async def failover(sim):
    """Crash or freeze the owner of an entity, and check how soon it replies again."""
    hosts = Hosts(sim, idle_timeout=120, max_active=100)
    nodes = await hosts.start_all(hosts.pick(2, 3))
    target = hosts.pick(*COUNTERS)
    ref = _bound(hosts.pick(hosts.client, hosts.linked_client), target)
    await asyncio.sleep(1)
    assert await ref.ask(Order("add", "before")) == 1
    await asyncio.sleep(sim.draw("until the fault", 100) / 100)
    head = EntityHead.of(sim.store().table.rows[Name(target.type, target.key).head].value)
    (owner,) = (node for node in nodes if hosts.engines[node]._runner.id == head.owner)
    hosts.pick(sim.crash, sim.pause, sim.busy, sim.network.isolate)(owner)
    assert await ref.ask(Order("add", "after"), timeout=LEASE_S + 2) == 2
    await sim.calm()


async def rolling_restart(sim):
    """Restart three hosts in turn while callers ask. Each ask succeeds, and is applied once."""
    hosts, results, is_over = Hosts(sim), {}, False
    nodes = await hosts.start_all(3)

    async def call(target):
        ref = _bound(hosts.pick(hosts.client, hosts.linked_client), target)
        while not is_over:
            length = await ref.ask(Order("add"), timeout=LEASE_S)
            results.setdefault(target, []).append(length)
            await asyncio.sleep(hosts.pick(0.01, 0.1, 0.3))

    with hosts.referee.watching_the_log():
        async with asyncio.TaskGroup() as group:
            for _ in range(hosts.pick(6, 64) if SOAK else 6):
                group.create_task(call(hosts.pick(*COUNTERS, *ACCOUNTS)))
            for node in nodes:
                await asyncio.sleep(hosts.pick(0.01, 0.3))
                await hosts.stop(node)
                await asyncio.sleep(hosts.pick(0.01, 0.3))
                await hosts.start_and_wait(node)
            is_over = True
    for lengths in results.values():
        assert sorted(lengths) == [*range(1, len(lengths) + 1)]
    hosts.referee.check()


def _bound(engine, ref):
    return engine.ref(ref.type, ref.key)


class _Run:
    def __init__(self, hosts, calls):
        self.hosts, self.calls = hosts, calls
        self.sim, self.referee, self.pick = hosts.sim, hosts.referee, hosts.pick
        self.operations = {}  # on counters, by tag
        self.applied, self.refused = set(), set()  # tags, according to the callers
        self.sequences = []  # tags that one task has sent to one entity
        self.events = {}  # those of ERASED that a reader has seen, by number
        self.tasks = []  # each with the engine of a host, if it runs there
        self._tags = (f"#{number}" for number in count())

    async def run(self, seconds):
        hosts = self.hosts
        await hosts.start_all(self.pick(2, 2, 3))
        faults = [hosts.disturb(seconds)] if self.sim.draw("has faults", 8) else []
        await asyncio.gather(self._start_callers(self.sim.time() + seconds), *faults)
        await self._until_quiet()
        everyone = [*COUNTERS, *ACCOUNTS, FLAKY, ERASED]
        states = {each: await _bound(hosts.client, each).ask(Order("read")) for each in everyone}
        states = {ref: _plain(state) for ref, state in states.items()}
        logs = {ref: state["log"] for ref, state in states.items()}
        self._check_counters(logs)
        self._check_logs(logs)
        total = sum(states[each]["amount"] for each in ACCOUNTS)
        assert total == OPENING * len(ACCOUNTS), f"the total has changed to {total}"
        for ref, log in logs.items():
            events = [each async for each in _bound(hosts.client, ref).history()]
            first = events[0][0] if events and ref == ERASED else 1
            assert events == [*enumerate(log, first)]
        await self._follow(hosts.client)
        await self._check_rows()
        self.referee.check()

    async def _start_callers(self, end):
        hosts, loop = self.hosts, asyncio.get_running_loop()
        while self.sim.time() < end:
            call = getattr(self, f"_{self.pick(*self.calls)}")
            node = self.pick(None, None, *hosts.running)
            if node is None:
                engine = self.pick(hosts.client, hosts.linked_client)
                self.tasks.append((loop.create_task(call(engine)), None))
            else:
                engine = hosts.engines[node]
                task = loop.create_task(call(engine), context=engine._runner.context.copy())
                self.tasks.append((task, engine))
            await asyncio.sleep(self.pick(0.001, 0.05, 0.2, 0.5))

    async def _until_quiet(self):
        """Wait for the callers that have not crashed, and for all stored work."""
        referee, end = self.referee, self.sim.time() + _ENDS_WITHIN_S
        while True:
            await asyncio.sleep(0.5)
            referee.check()
            alive = (None, *self.hosts.engines.values())
            for task in (task for task, engine in self.tasks if task.done() and engine in alive):
                task.result()
            work = [task for task, engine in self.tasks if not task.done() and engine in alive]
            work += [key for key in referee.table.rows if key[:1] in b"IJRW"] + referee.unfinished
            if not work:
                return
            for head in (each for each in referee.unfinished if each.status == "paused"):
                assert head.pause_reason == "poison", f"{head.id} has paused: {head.error}"
                await self.hosts.client.resume(head.id, force=True)
            assert self.sim.time() < end, f"the work does not end: {work}"

    # --- callers ---

    async def _ask(self, engine, target, order, tag):
        """Return the reply, ("error", ...) for the handler's error, or None if it is unknown."""
        ref, given_id, is_unknown = _bound(engine, target), self.pick(None, tag), False
        for _ in range(1 if given_id is None else 3):
            try:
                reply = await ref.ask(order, self.pick(30, 30, 1, 0.05), given_id)
            except (AskTimeout, NodeUnreachable):
                is_unknown = True
            except (ValueError, ActorNotFound) as error:
                if is_unknown or order.verb == "forward":
                    return None
                self.refused.add(tag)
                return ("error", *error.args) if isinstance(error, ValueError) else None
            else:
                if order.verb != "count":
                    self.applied.add(tag)
                return reply
        return None

    async def _record(self, target, verb, tag, reply):
        began = Operation(tag, (target, verb, tag), None, self.sim.time())
        self.operations[tag] = began
        if (result := await reply) is not None:
            self.operations[tag] = replace(began, result=result, end=self.sim.time())

    async def _counter(self, engine):
        target = self.pick(*COUNTERS)
        for _ in range(self.pick(1, 3)):
            verb, tag = self.pick("count", "add", "add_if_even"), next(self._tags)
            await self._record(target, verb, tag, self._ask(engine, target, Order(verb, tag), tag))

    async def _indirect(self, engine):
        """Change a counter through another entity, or through a job."""
        target, tag = self.pick(*COUNTERS), next(self._tags)
        await self._ask(engine, UNCHANGED[1], Order("count"), next(self._tags))
        if self.pick(True, False):
            reply = self._ask(engine, UNCHANGED[0], Order("forward", tag, target), tag)
        else:
            reply = self._run_job(engine, Order("add", tag, target))
        await self._record(target, "add", tag, reply)

    async def _run_job(self, engine, order):
        with suppress(StoreUnavailable):
            submitted = await engine.submit(adding, order, id=order.tag)
            while self.referee.heads[order.tag] in self.referee.unfinished:
                await asyncio.sleep(0.1)
            self.applied.add(order.tag)
            return await submitted
        return None

    async def _to_account(self, engine, verb, number):
        tag = next(self._tags)
        order = Order(verb, tag, self.pick(*ACCOUNTS), number)
        await self._ask(engine, self.pick(*ACCOUNTS), order, tag)

    async def _transfer(self, engine):
        await asyncio.gather(
            *(self._to_account(engine, "transfer", self.pick(1, 4, 9)) for _ in range(3))
        )

    async def _reminder(self, engine):
        await self._to_account(engine, self.pick("arm", "arm", "repeat"), self.pick(0, 0.1, 1, 4))

    async def _rejected(self, engine):
        await self._to_account(engine, "post", 0)

    async def _erase(self, engine):
        ref = _bound(engine, ERASED)
        with suppress(*_UNAVAILABLE):
            for verb in self.pick(["add", "erase"], ["erase", "add"], ["add"], ["erase"]):
                await self.pick(ref.ask, ref.send)(Order(verb, next(self._tags)))
                await self._follow(engine)

    async def _follow(self, engine):
        async for number, event in _bound(engine, ERASED).history():
            first = self.events.setdefault(number, event)
            self.referee.require(first == event, f"{first} and {event} have the same number")

    async def _one_id(self, engine):
        """Use one id in asks and sends at the same time."""
        target, tag = self.pick(*ACCOUNTS), next(self._tags)
        clients = self.hosts.client, self.hosts.linked_client
        verbs = [self.pick("ask", "send") for _ in range(self.pick(2, 3, 4))]

        async def call(verb):
            await asyncio.sleep(self.pick(0, 0, 0.002, 0.01, 0.3))
            ref = _bound(self.pick(*clients) if engine in clients else engine, target)
            try:
                await getattr(ref, verb)(Order("add", tag), id=tag)
            except KeyReused:
                is_right = verb == "ask" and "send" in verbs
                self.referee.require(is_right, f"{verb} of {verbs} has raised KeyReused")
            except _UNAVAILABLE:
                return
            else:
                self.applied.add(tag)

        await asyncio.gather(*map(call, verbs))

    async def _relay(self, engine):
        ref, target, tag = _bound(engine, RELAY), self.pick(*ACCOUNTS), next(self._tags)
        with suppress(*_UNAVAILABLE):
            await ref.ask(Order("relay", tag, target))
            self.applied.add(tag)
            has_arrived = await ref.ask(Order("verify", tag, target))
            self.referee.require(has_arrived, f"an entity's ask overtakes its send of {tag}")

    async def _job(self, engine):
        await self._to_account(engine, "start", self.pick(0, 1))

    async def _sends(self, engine):
        target, sent = self.pick(*ACCOUNTS, FLAKY), []
        ref, verb = _bound(engine, target), "flaky" if target == FLAKY else "add"
        self.sequences.append((target, sent))
        with suppress(*_UNAVAILABLE):
            for tag in [next(self._tags) for _ in range(self.pick(1, 2, 3))]:
                for given_id in self.pick([None], [tag], [tag, tag]):
                    await ref.send(Order(verb, tag), given_id)
                self.applied.add(tag)
                sent.append(tag)
            log = _plain(await ref.ask(Order("read")))["log"]
            is_behind = target == FLAKY or set(sent) <= set(log)
            self.referee.require(is_behind, f"an ask is handled before the sends {sent}")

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
        letters = [key for key in self.referee.table.rows if key[:1] == entity_layouts.DEAD_LETTERS]
        assert len(letters) == len(_after("posted", entries)), "a dead letter is lost or repeated"
        assert not _after("rejected", entries)
        for target, sent in self.sequences:
            assert [tag for tag in logs[target] if tag in sent] == sent, "sends out of order"
        for source in ACCOUNTS:
            for tag in _after("ran", logs[source]):
                assert logs[source].index(f"began {tag}") < logs[source].index(f"ran {tag}")
            for to in ACCOUNTS:
                sent = _after(f"sent {to.key}@{to.type}", logs[source])
                received = _after(f"received {source.key}@{source.type}", logs[to])
                assert sent == received, f"sent {sent}, but received {received}"

    async def _check_rows(self):
        """When all has expired, only states, histories, event numbers and dead letters are left."""
        hosts = self.hosts
        await asyncio.sleep(LEASE_S)
        for node in tuple(hosts.running):
            await hosts.stop(node)
        for _ in range(2):  # the ids of a job outlast it
            await asyncio.sleep(3_700)
            await hosts.start_and_wait("node-0")
            await asyncio.sleep(1.5)
            await hosts.stop("node-0")
        rows = self.referee.table.rows
        kept = (b"ve", b"vf", keys.BASELINES)
        left = [key for key in rows if key[:1] not in b"HSEND" and not key.startswith(kept)]
        heads = [EntityHead.of(r.value) for k, r in rows.items() if k[:1] == entity_layouts.HEADS]
        left += [head for head in heads if head.is_empty]
        assert not left, f"rows are left after the retention: {left}"


def _plain(state):
    return state if isinstance(state, dict) else vars(state)


def _after(prefix, entries):
    return [each.split()[-1] for each in entries if each.startswith(f"{prefix} ")]
