"""Scenarios with one fault and a stricter promise: poison messages, takeovers and deploys."""

import asyncio
import functools
from collections import Counter, defaultdict
from contextvars import copy_context
from itertools import count

from holon_actors import NodeUnreachable
from holon_actors.actors.kernel.current_system import find_system_of_actor
from holon_actors.durable import CodecError, PoisonMessage
from holon_actors.persistence.codec import load_error
from holon_actors.persistence.rows.entity_layouts import DEAD_LETTERS, DeadLetter
from holon_actors.stored.inbox import messages
from holon_actors.stored.turns import encoded_asks
from tests.durable.simulation.clock_jumps import jump_for
from tests.stored import books
from tests.stored.books import Book, Order, PlainEntity, SlowActor, SlowEntity
from tests.stored.fleet import LEASE_S, Fleet

POISON = "poison"  # The tag of the message that crashes its host.

_NEW = "-new"  # This ends the tags of messages from clients with the new code.
_CRASHES_OF_MESSAGE = 5
_CRASHES_OF_ASK = 2
_ENDS_WITHIN_S = 200.0
_TAKEOVER_S = 15.0
_CALM = {"idle_timeout": 120, "max_active": 100, "delay": 0.002}


class Traffic:
    """The ordinary messages of a scenario, each of which has to count once."""

    def __init__(self, fleet):
        self.fleet = fleet
        self.pick = fleet.pick
        self.runs = defaultdict(list)  # See `Book.note`.
        self.sent = defaultdict(list)  # Tags, by class and key.
        self.asked = defaultdict(list)
        self.crashes = 0
        self._context = copy_context()  # This belongs to no node.
        self._tags = (f"#{number}" for number in count())

    async def send(self, cls, key, seconds=0, suffix=""):
        tag = next(self._tags) + suffix
        await self.fleet.engine.ref(cls, key).send(Order("note", tag, None, seconds))
        self.sent[cls, key].append(tag)

    async def ask(self, cls, key, seconds=0, timeout=_ENDS_WITHIN_S):
        tag = next(self._tags)
        order = Order("note", tag, None, seconds)
        if cls in (PlainEntity, SlowEntity):
            await self.fleet.engine.ref(cls, key).ask(order, timeout)
        else:
            await self.fleet.ref(cls, key).ask(order, timeout, id=tag)
        self.asked[cls, key].append(tag)

    async def ask_in_job(self, cls, key, seconds=0, suffix=""):
        tag = next(self._tags) + suffix
        order = Order("note", tag, self.fleet.engine.ref(cls, key), seconds)
        try:
            async with asyncio.timeout(_ENDS_WITHIN_S):
                await self.fleet.engine.execute(books.asking, order)
        except TimeoutError:
            raise AssertionError(f"{key} did not reply to the job of {tag}") from None
        self.asked[cls, key].append(tag)

    def crash_host(self, name):
        if self.fleet.sim.nodes[name] != "crashed":
            self.crashes += 1
            self.fleet.crash(name)
            delay_s = self.pick(0.1, 0.5, 1)
            loop = asyncio.get_running_loop()
            loop.call_later(delay_s, self.fleet.sim.restart, name, context=self._context)

    def list_rows(self, prefixes):
        return [row for key, row in self.fleet.rows.items() if key[:1] in prefixes]

    async def wait_until_handled(self, max_crashes):
        """Wait until no stored message and no reminder is left."""
        ends_at = self.fleet.sim.time() + _ENDS_WITHIN_S
        while True:
            assert self.crashes <= max_crashes, f"it has crashed {self.crashes} hosts"
            if not self.list_rows(b"IR"):
                return
            assert self.fleet.sim.time() < ends_at, "stored messages or reminders are left"
            await asyncio.sleep(0.5)

    def list_dead_letters(self):
        return [DeadLetter.of(row.value) for row in self.list_rows(DEAD_LETTERS)]

    def check_no_second_run(self):
        twice = [tag for tag, hosts in self.runs.items() if len(hosts) > 1]
        assert not twice, f"handlers have run twice: {twice}"

    async def check_logs(self):
        for cls, key in dict.fromkeys([*self.sent, *self.asked]):
            log = await self.fleet.engine.ref(cls.__name__, key).ask(Order("read"))
            sent = self.sent[cls, key]
            assert Counter(log) == Counter(sent + self.asked[cls, key]), f"{key} has applied {log}"
            assert [tag for tag in log if tag in sent] == sent, "sends out of order"


def with_traffic(scenario):
    """Make a scenario of a function that takes a `Traffic` whose hosts have started."""

    @functools.wraps(scenario)
    async def run(sim, links="bind", **options):
        with Fleet(sim, links=links, **_CALM) as fleet:
            traffic = Traffic(fleet)
            fleet.patch(Book, "workload", traffic)
            await fleet.start(books.CLASSES, books.FLOWS)
            await scenario(traffic, **options)
            await traffic.check_logs()
            fleet.check()

    return run


@with_traffic
async def poison_message(traffic, kinds=("message", "reminder", "periodic")):
    """A stored message or a reminder crashes each host that handles it, among other messages."""
    pick = traffic.pick
    kind = pick(*kinds)
    target = (pick(*books.CLASSES), "target")
    others = [(cls, f"other-{number}") for cls in books.CLASSES for number in range(pick(1, 2))]
    if pick(False, True):
        await traffic.ask(*target)
    for other in others:
        await traffic.send(*other, pick(0, 1, 5))
    for _ in range(pick(0, 2)):
        await traffic.send(*target)
    every_s = 1 if kind == "periodic" else 0
    verb = "poison" if kind == "message" else "arm_poison"
    await traffic.fleet.engine.ref(*target).send(Order(verb, POISON, None, every_s))
    for _ in range(pick(2, 8)):
        await traffic.send(*pick(target, pick(*others)), pick(0, 0, 1))
        await asyncio.sleep(pick(0, 0.1, 2))
    # The first crashes come too soon after the message to be counted.
    await traffic.wait_until_handled(_CRASHES_OF_MESSAGE + 2)
    assert traffic.crashes >= _CRASHES_OF_MESSAGE, f"only {traffic.crashes} crashes"
    letters = traffic.list_dead_letters()
    found = [(letter.key, letter.kind) for letter in letters]
    expected_kind = "message" if kind == "message" else "reminder"
    assert found == [("target", expected_kind)], f"the dead letters are {found}"
    assert isinstance(load_error(letters[0].error), PoisonMessage)
    await traffic.ask(*target)


@with_traffic
async def poison_ask(traffic):
    """The ask of a client crashes each host that handles it."""
    cls = traffic.pick(*books.CLASSES)
    await traffic.ask(cls, "target")
    ref = traffic.fleet.engine.ref(cls.__name__, "target")
    poison = ref.ask(Order("poison", POISON), _ENDS_WITHIN_S, traffic.pick(None, POISON))
    (error,) = await asyncio.gather(poison, return_exceptions=True)
    assert traffic.crashes <= _CRASHES_OF_ASK, f"it has crashed {traffic.crashes} hosts"
    assert isinstance(error, NodeUnreachable), f"the ask has ended with {error!r}"
    await traffic.ask(cls, "target")


@with_traffic
async def takeover(traffic):
    """A host ends or freezes, whatever the clock of the store does. Only it loses keys."""
    fleet = traffic.fleet
    sim = fleet.sim
    targets = [(cls, key) for cls in (SlowEntity, SlowActor) for key in "abc"]
    # A token must not expire during its ask, so the asks have no timeout.
    slow_asks = [traffic.ask(*target, 8 * LEASE_S, timeout=float("inf")) for target in targets]
    await asyncio.gather(*slow_asks, jump_for(sim, fleet.clock, LEASE_S, 6 * LEASE_S))
    traffic.check_no_second_run()
    name = traffic.pick(*traffic.runs.values())[0]
    traffic.pick(sim.crash, sim.pause, sim.network.isolate)(name)
    await asyncio.gather(*(traffic.ask(*target, timeout=_TAKEOVER_S) for target in targets))
    await sim.calm()


@with_traffic
async def rolling_restart(traffic, handler_seconds=(0, 0, 0.3)):
    """Restart each host, or only its engine. No call fails, and no handler runs twice."""
    fleet = traffic.fleet
    pick = traffic.pick

    async def call_until_over(own_key):
        """Only this task sends to its key, so that the order is known."""
        while not fleet.is_over:
            cls = pick(*books.CLASSES)
            call = pick(traffic.send, traffic.ask, traffic.ask_in_job)
            key = own_key if call == traffic.send else pick("a", "b", own_key)
            await call(cls, key, pick(*handler_seconds))
            await asyncio.sleep(pick(0.01, 0.1, 0.3))

    async with asyncio.TaskGroup() as tasks:
        for key in "abcd":
            tasks.create_task(call_until_over(key))
        for name in list(fleet.hosts):
            await asyncio.sleep(pick(0.01, 0.3, 1))
            await fleet.wait_for_host(await fleet.inject(pick("deploy", "engine restart"), name))
        fleet.is_over = True
    await traffic.wait_until_handled(0)
    traffic.check_no_second_run()


@with_traffic
async def callers_deployed_first(traffic):
    """Sends and the asks of jobs wait for the hosts that can read their messages."""
    fleet = traffic.fleet
    old_hosts = [host.system for host in fleet.hosts.values()]

    def require_new_host(message):
        is_old = find_system_of_actor() in old_hosts
        if is_old and message.tag.endswith(_NEW):
            raise CodecError("the class of the message is unknown")
        return message

    load_ask = encoded_asks.load_ask
    message_of = messages.message_of
    fleet.patch(encoded_asks, "load_ask", lambda *args: require_new_host(load_ask(*args)))
    fleet.patch(messages, "message_of", lambda *args: require_new_host(message_of(*args)))
    async with asyncio.TaskGroup() as tasks:
        for key in "abc":
            await traffic.send(traffic.pick(*books.CLASSES), key, suffix=_NEW)
            tasks.create_task(traffic.ask_in_job(PlainEntity, key, suffix=_NEW))
        for name in list(fleet.hosts):
            await asyncio.sleep(traffic.pick(1, 40))
            await fleet.stop(name)
            await fleet.wait_for_host(fleet.add_host())
    await traffic.wait_until_handled(0)
    traffic.check_no_second_run()
