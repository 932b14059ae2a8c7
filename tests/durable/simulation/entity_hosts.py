"""The scenarios in which messages crash entity hosts, and in which hosts have different code."""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from contextlib import asynccontextmanager
from itertools import count
from unittest.mock import patch

from holon_actors.durable import CodecError, PoisonMessage
from holon_actors.durable.codec import load_error
from holon_actors.durable.entities import json_messages
from holon_actors.durable.entities.owner import asks, host, inbox
from holon_actors.durable.rows.entity_layouts import DEAD_LETTERS, DeadLetter
from tests.durable.simulation.books import Order
from tests.durable.simulation.cluster import LEASE_S
from tests.durable.simulation.entities import Hosts

POISON = "poison"  # the tag of the message that crashes its host

_NEW = "-new"  # ends the tags of messages from clients with the new code
_CRASHES_OF_MESSAGE = 5
_CRASHES_OF_ASK = 3
_ENDS_WITHIN_S = 200.0
_TURN_SECONDS = (0, 0, 0.3)


class _Traffic:
    """Hosts, and the ordinary messages that must each be applied once."""

    def __init__(self, sim):
        self.sim, self.hosts = sim, Hosts(sim, idle_timeout=120, max_active=100)
        self.pick, self.library = self.hosts.pick, self.hosts.library
        self.sent = defaultdict(list)  # tags, by type and key
        self.asked = defaultdict(list)
        self.crashes = 0
        self._tags = (f"#{number}" for number in count())
        self.library.crash = self._crash

    def ref(self, cls, key):
        return self.pick(self.hosts.client, self.hosts.linked_client).ref(cls, key)

    async def send(self, ref, seconds=0, suffix=""):
        tag = next(self._tags) + suffix
        await ref.send(Order("note", tag, None, seconds))
        self.sent[ref.type, ref.key].append(tag)

    async def ask(self, ref, seconds=0, suffix=""):
        tag = next(self._tags) + suffix
        await ref.ask(Order("note", tag, None, seconds), _ENDS_WITHIN_S)
        self.asked[ref.type, ref.key].append(tag)

    def _crash(self, tag, engine):
        (node,) = (node for node, each in self.hosts.engines.items() if each is engine)
        if self.sim.nodes[node] != "crashed":
            self.crashes += 1
            self.sim.crash(node)

    @asynccontextmanager
    async def restarting_hosts(self):
        """Start some hosts, and restart those that crash."""

        async def restart():
            while True:
                await asyncio.sleep(self.pick(0.1, 0.5, 1))
                for node in nodes:
                    self.hosts.start(node)

        nodes = await self.hosts.start_all(self.pick(1, 2, 3))
        task = asyncio.create_task(restart())
        try:
            yield
        finally:
            task.cancel()

    def rows(self, prefixes):
        return [row for key, row in self.hosts.referee.table.rows.items() if key[:1] in prefixes]

    async def wait_handled(self, max_crashes):
        """Wait until no stored message and no reminder is left."""
        end = self.sim.time() + _ENDS_WITHIN_S
        while True:
            assert self.crashes <= max_crashes, f"it has crashed {self.crashes} hosts"
            if not self.rows(b"IR"):
                return
            assert self.sim.time() < end, "stored messages or reminders are left"
            await asyncio.sleep(0.5)

    def check_dead_letter(self, ref, kind):
        letters = [DeadLetter.of(row.value) for row in self.rows(DEAD_LETTERS)]
        found = [(each.type, each.key, each.kind) for each in letters]
        assert found == [(ref.type, ref.key, kind)], f"the dead letters are {found}"
        assert isinstance(load_error(letters[0].error), PoisonMessage)

    async def check_logs(self):
        for name in sorted({*self.sent, *self.asked}):
            state = await self.hosts.client.ref(*name).ask(Order("read"))
            log, sent = (state["log"] if isinstance(state, dict) else state.log), self.sent[name]
            assert Counter(log) == Counter(sent + self.asked[name]), f"{name} has applied {log}"
            assert [tag for tag in log if tag in sent] == sent, "sends out of order"
        self.hosts.referee.check()


async def poison_messages(sim, kinds=("message", "reminder", "periodic")):
    """A stored message or a reminder crashes each host that handles it, among other messages."""
    traffic = _Traffic(sim)
    pick, classes = traffic.pick, traffic.library.classes
    target, kind = traffic.ref(pick(*classes), "target"), pick(*kinds)
    others = [traffic.ref(cls, f"other-{at}") for cls in classes for at in range(pick(1, 2))]
    async with traffic.restarting_hosts():
        if pick(False, True):
            await traffic.ask(target)
        for ref in others:
            await traffic.send(ref, pick(0, 1, 5))
        for _ in range(pick(0, 2)):
            await traffic.send(target)
        if kind == "message":
            await target.send(Order("poison", POISON))
        else:
            await target.send(Order("arm_poison", POISON, None, 1 if kind == "periodic" else 0))
        for _ in range(pick(2, 8)):
            await traffic.send(pick(target, pick(*others)), pick(0, 0, 1))
            await asyncio.sleep(pick(0, 0.1, 2))
        await traffic.wait_handled(_CRASHES_OF_MESSAGE + 1)
        assert traffic.crashes >= _CRASHES_OF_MESSAGE, f"only {traffic.crashes} crashes"
        traffic.check_dead_letter(target, "message" if kind == "message" else "reminder")
        await traffic.ask(target)
        await traffic.check_logs()


async def poison_asks(sim):
    """The ask of a client crashes each host that handles it, among other asks."""
    traffic, is_over = _Traffic(sim), False
    pick, classes = traffic.pick, traffic.library.classes
    target = traffic.ref(pick(*classes), "target")

    async def call(cls, key):
        while not is_over:
            await traffic.ask(traffic.ref(cls, key), pick(0, 0, 0.3, 2))
            await asyncio.sleep(pick(0.05, 0.5, 1))

    async with traffic.restarting_hosts():
        async with asyncio.TaskGroup() as group:
            for _ in range(pick(1, 4)):
                group.create_task(call(pick(*classes), pick("target", "other")))
            await asyncio.sleep(pick(0, 0.5))
            poison = target.ask(Order("poison", POISON), 60, pick(None, POISON))
            (error,) = await asyncio.gather(poison, return_exceptions=True)
            assert traffic.crashes <= _CRASHES_OF_ASK, f"it has crashed {traffic.crashes} hosts"
            assert isinstance(error, PoisonMessage), f"the ask has ended with {error!r}"
            is_over = True
        await traffic.ask(target)
        await traffic.wait_handled(_CRASHES_OF_ASK)
        traffic.check_dead_letter(target, "ask")
        await traffic.check_logs()


async def rolling_upgrade(sim, turn_seconds=_TURN_SECONDS):
    """Replace three hosts in turn by hosts of version 2, while old and new clients call."""
    traffic = _Traffic(sim)
    await _deploy(traffic, traffic.library.new_classes, turn_seconds)
    runs = traffic.library.runs
    old = [tag for tag in runs if tag.endswith(_NEW) and 1 in runs[tag]]
    assert not old, f"a host of version 1 has handled {old}"


async def new_message_class(sim):
    """The same with one version, where the old hosts cannot decode the messages of new clients."""
    traffic = _Traffic(sim)
    old = traffic.library.classes
    new = [type(cls.__name__, (cls,), {}) for cls in old]

    def load_ask(data, cls):
        message = json_messages.load_ask(data, cls)
        if cls in old and message.tag.endswith(_NEW):
            raise CodecError("the class of the message is unknown")
        return message

    def digest():
        return "old" if traffic.hosts.classes is old else "new"

    with (
        patch.object(asks, "load_ask", load_ask),
        patch.object(inbox, "load_ask", load_ask),
        patch.object(host, "message_classes_digest", digest),
    ):
        await _deploy(traffic, new, _TURN_SECONDS)


async def _deploy(traffic, new_classes, turn_seconds):
    is_over = False
    hosts, pick, library = traffic.hosts, traffic.pick, traffic.library
    nodes = await hosts.start_all(3)

    async def call(classes, sent_to):
        """Only this task sends to the key `sent_to`, so that the order is known."""
        engine = pick(hosts.client, hosts.linked_client)
        while not is_over:
            cls, seconds = pick(*classes), pick(*turn_seconds)
            suffix = _NEW if classes is new_classes else ""
            if pick(True, False):
                await traffic.ask(engine.ref(cls, pick("a", "b", "c", sent_to)), seconds, suffix)
            else:
                await traffic.send(engine.ref(cls, sent_to), seconds, suffix)
            await asyncio.sleep(pick(0.05, 0.3))

    with hosts.referee.watching_the_log():
        async with asyncio.TaskGroup() as group:
            for key in "abc":
                group.create_task(call(library.classes, key))
            hosts.classes = new_classes
            for node in nodes:
                await asyncio.sleep(pick(0.3, 1))
                await hosts.stop(node)
                await hosts.start_and_wait(node)
                if node == nodes[0]:
                    await asyncio.sleep(LEASE_S)  # the others see its lease
                    for key in "de":
                        await traffic.ask(traffic.ref(pick(*library.classes), key))
                        group.create_task(call(new_classes, key))
                    await asyncio.sleep(pick(0.5, 2))
            is_over = True
        await traffic.wait_handled(0)
        await traffic.check_logs()
    twice = [tag for tag, runs in library.runs.items() if len(runs) > 1]
    assert not twice, f"turns have run twice: {twice}"
