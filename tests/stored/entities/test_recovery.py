"""Entities behind a backlog, with repeated ids, with poison messages, and during a deploy."""

import asyncio

import pytest

from holon_actors import AskTimeout, NodeUnreachable, blocking
from holon_actors.durable import DurableEngine, Entity
from holon_actors.persistence.codec import values
from holon_actors.persistence.rows import Name, Stored, entity_layouts, keys, pack
from holon_actors.storage.store import ABSENT, Write
from holon_actors.stored.queries.dead_letters import list_dead_letters
from tests.durable.bank import Account, Balance, Deposit, Read, action
from tests.durable.kit import durable, simulated
from tests.durable.test_scale import Counted


class Slow(Account):
    """A deposit takes as many tenths of a second."""

    async def receive(self, message, sender):
        await asyncio.sleep(message.amount / 10 if isinstance(message, Deposit) else 0)
        reply = super().receive(message, sender)
        return await reply if asyncio.iscoroutine(reply) else reply


async def host_of(world, *entities, **options):
    return world.engines[await world.start(entities=entities, **options)]


async def letters(world):
    return await list_dead_letters(world.client._jobs.connection)


def rows(world, prefix):
    return [key for key in world.sim.store().table.rows if key.startswith(prefix)]


# --- backlogs ---


async def send_many(ref, count):
    await asyncio.gather(*(ref.send(Deposit(1)) for _ in range(count)))


@pytest.mark.slow
@simulated
async def test_an_ask_overtakes_the_backlog_of_others_also_while_their_sender_waits(world):
    ref = (await host_of(world, Slow)).ref(Slow, "ada")
    await ref.ask(Read())

    async def importer():
        await send_many(ref, 200)
        return await ref.ask(Read())

    importing = asyncio.create_task(importer())
    await asyncio.sleep(2)
    for _ in range(3):
        assert (await ref.ask(Read(), timeout=0.3)).amount < 50
    assert (await importing).amount == 200


@simulated
async def test_an_ask_waits_for_its_own_send_but_not_for_later_ones(world):
    ref = (await host_of(world, Slow)).ref(Slow, "ada")
    await ref.send("own")
    await asyncio.create_task(send_many(ref, 200))
    assert (await ref.ask(Read(), timeout=1.5)).log == ["own"]


@simulated
async def test_an_ask_sees_what_other_tasks_have_just_sent(world):
    ref = (await host_of(world, Account)).ref(Account, "ada")
    await ref.ask(Read())
    await asyncio.create_task(send_many(ref, 200))
    assert await ref.ask(Deposit(0)) == 200


@pytest.mark.slow
@simulated
async def test_a_task_that_has_sent_to_many_entities_waits_for_each(world):
    engine = await host_of(world, Slow)
    for key in range(40):
        for _ in range(2):
            await engine.ref(Slow, str(key)).send(Deposit(20))
    assert (await engine.ref(Slow, "0").ask(Read())).amount == 40


@pytest.mark.parametrize("has_sent", [False, True])
@simulated
async def test_the_ask_of_a_job_waits_only_for_its_own_sends(world, has_sent):
    @durable
    async def job():
        if has_sent:
            await Slow.ref("ada").send(Deposit(1))
        return (await Slow.ref("ada").ask(Read())).amount

    await world.start(job, entities=[Slow])
    await send_many(world.client.ref(Slow, "ada"), 100)
    amount = await world.client.execute(job)
    assert amount == 101 if has_sent else amount < 20


@pytest.mark.parametrize("restarts", [False, True])
@simulated
async def test_the_ask_of_an_entity_comes_after_the_sends_of_its_earlier_turns(world, restarts):
    engine = await host_of(world, Slow)
    ada = world.client.ref(Slow, "ada")
    await ada.ask(action(lambda self: [self.send(Slow.ref("bob"), Deposit(9)) for _ in range(5)]))
    if restarts:
        await engine.shutdown()
        await host_of(world, Slow)
    assert await ada.ask(action(lambda self: self.ask(Slow.ref("bob"), Deposit(0)))) == 45


@pytest.mark.system
def test_a_thread_waits_for_its_sends_through_another_engine(tmp_path):
    with blocking.DurableEngine(tmp_path / "store.db", entities=[Account]) as host:
        host.ref(Account, "ada").ask(Read())
        with blocking.DurableEngine(tmp_path / "store.db") as client:
            for amount in range(1, 4):
                client.ref(Account, "ada").send(Deposit(1))
                assert host.ref(Account, "ada").ask(Deposit(0)) == amount


async def store_backlog(store, key, count, *, as_of_0_2):
    name, puts = Name("Slow", key), []
    for number in range(count):
        unique = keys.number(number * 7_919 % 100_003)
        message, marker = entity_layouts.delivery(name, Stored(values.dump(Deposit(1)), 1), unique)
        old_marker = entity_layouts.inbox_markers("Slow") + unique, pack(key)
        puts += message, old_marker if as_of_0_2 else marker
    await store.commit([Write(puts[0][0], ABSENT, 1, puts[0][1], puts[1:])])


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("as_of_0_2", [False, True])
def test_a_message_costs_as_many_rows_in_a_long_backlog_as_in_a_short_one(as_of_0_2):
    costs = []

    @simulated
    async def measure(world, count):
        store = Counted(world.sim.store())
        await store_backlog(store, "ada", count, as_of_0_2=as_of_0_2)
        async with DurableEngine(store, entities=[Slow]) as engine:
            await asyncio.sleep(5)
            costs.append((await store.during(asyncio.sleep(5)))["rows"])
            await engine.ref(Slow, "bob").send("behind it")
            await asyncio.sleep(0.5)
            assert not rows(world, Name("Slow", "bob").inbox)

    measure(1_000)
    measure(8_000)
    assert costs[1] <= 1.2 * costs[0] + 1_000


# --- ids ---


@pytest.mark.parametrize("sent", [Deposit(10), Deposit(7)])
@simulated
async def test_a_send_with_the_id_of_an_ask_in_flight_is_not_applied(world, sent):
    ref = (await host_of(world, Slow)).ref(Slow, "ada")
    asked = asyncio.create_task(ref.ask(Deposit(10), id="once"))
    await asyncio.sleep(0.5)
    await ref.send(sent, id="once")
    assert await asked == await ref.ask(Deposit(0)) == await ref.ask(Deposit(10), id="once") == 10
    errors = [each.error for each in await letters(world)]
    assert ["another message" in each for each in errors] == [True] * (sent.amount == 7)


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize(("of_host", "of_client"), [(1_000, 10), (10, 1_000), (1_000, "7d")])
@simulated
async def test_the_id_of_a_send_lasts_for_the_longer_retention_that_was_set(
    world, of_host, of_client
):
    await host_of(world, Account, retention=of_host)
    ref = DurableEngine(world.sim.store(), retention=of_client).ref(Account, "ada")
    for wait_s, amount in ((0, 1), (900, 1), (200, 2)):
        await asyncio.sleep(wait_s)
        await ref.send(Deposit(1), id="event")
        assert await ref.ask(Deposit(0)) == amount


@simulated
async def test_an_id_that_expires_while_its_message_waits_takes_effect_once(world):
    await host_of(world, Slow)
    ref = DurableEngine(world.sim.store(), retention=1).ref(Slow, "ada")
    await ref.send(Deposit(100))
    for _ in range(2):
        await ref.send(Deposit(1), id="event")
        await asyncio.sleep(4)
    assert await ref.ask(Deposit(0)) == 101


# --- histories ---


@pytest.mark.parametrize("count", [3, 2_500])
@simulated
async def test_a_history_continues_its_numbers_after_a_delete(world, count):
    engine = await host_of(world, Account)
    ref = world.client.ref(Account, "ada")
    await ref.ask(action(lambda self: [self.emit(number) for number in range(count)]))
    await ref.ask(action(Entity.delete))
    assert [each async for each in ref.history()] == []
    await engine.shutdown()
    await host_of(world, Account)
    await ref.ask(action(lambda self: self.emit("new")))
    for after in (0, count):
        assert [each async for each in ref.history(after)] == [(count + 1, "new")]
    await asyncio.sleep(2)
    assert len(rows(world, b"E") + rows(world, b"C")) == 1


# --- poison ---


class Hosts:
    """Keeps one host running, whose entities crash it with the message "poison"."""

    def __init__(self, world):
        self.world, self.crashes, self.is_repaired = world, 0, False
        self._crashed = asyncio.Event()
        hosts = self

        class Fragile(Slow):
            async def receive(self, message, sender):
                if message == "poison" and not hosts.is_repaired:
                    await asyncio.sleep(0.05)
                    hosts.crashes += 1
                    hosts._crashed.set()
                    world.sim.crash(hosts._node)
                    await asyncio.sleep(1)
                return await super().receive(message, sender)

        self.cls = Fragile
        self._task = asyncio.create_task(self._restart())

    async def _restart(self):
        while True:
            self._crashed.clear()
            self._node = f"node-{len(self.world.engines)}"
            await self.world.start(entities=[self.cls], lease=1)
            await self._crashed.wait()

    def ref(self, key):
        return self.world.client.ref(self.cls, key)


@pytest.mark.slow
@simulated
async def test_a_poison_message_becomes_a_dead_letter_and_slow_bystanders_do_not(world):
    hosts = Hosts(world)
    for message in ("before", "poison", "after"):
        await hosts.ref("ada").send(message)
    await hosts.ref("bob").send(Deposit(100))
    await asyncio.sleep(60)
    assert hosts.crashes in (5, 6)
    assert (await hosts.ref("ada").ask(Read())).log == ["before", "after"]
    assert await hosts.ref("bob").ask(Deposit(0)) == 100
    (letter,) = await letters(world)
    assert (letter.key, letter.kind, letter.attempts) == ("ada", "message", 5)
    assert "PoisonMessage" in letter.error


@pytest.mark.slow
@simulated
async def test_a_periodic_reminder_that_is_poison_does_not_fire_again(world):
    hosts = Hosts(world)
    await asyncio.sleep(1)
    await hosts.ref("ada").ask(action(lambda self: self.remind("r", "poison", every=5)))
    await asyncio.sleep(100)
    assert hosts.crashes in (5, 6)
    assert [each.kind for each in await letters(world)] == ["reminder"]


@pytest.mark.slow
@simulated
async def test_a_poison_ask_fails_after_two_crashes_and_can_be_repeated(world):
    hosts = Hosts(world)
    await asyncio.sleep(1)
    with pytest.raises(NodeUnreachable):
        await hosts.ref("ada").ask("poison", id="once")
    assert hosts.crashes == 2

    hosts.is_repaired = True
    await hosts.ref("ada").ask("poison", id="once")
    assert (await hosts.ref("ada").ask(Read())).log == ["poison"]


@pytest.mark.slow
@simulated
async def test_suspects_that_ask_each_other_do_not_wait_for_ever(world):
    hosts = Hosts(world)

    async def ask_bob(self):
        await asyncio.sleep(1)
        self.state.amount = await self.ask(self.ref("bob"), Deposit(0), timeout=None)

    await hosts.ref("eve").send("poison")
    await hosts.ref("ada").send(action(lambda self: self.send(self.ref("bob"), Deposit(50))))
    await hosts.ref("ada").send(action(ask_bob))
    await asyncio.sleep(60)
    assert await hosts.ref("ada").ask(Deposit(0)) == 50
    assert [each.key for each in await letters(world)] == ["eve"]


# --- deploys ---


class Old(Entity[Balance], name="Account"):
    def receive(self, message, sender):
        self.state.log.append(f"{type(self).__name__} {message}")
        return self.state.log


class New(Old, name="Account", version=2):
    @classmethod
    def upgrade(cls, state, version):
        return state


@simulated
async def test_an_old_host_handles_the_message_of_a_new_caller_if_there_is_no_new_one(world):
    await host_of(world, Old)
    await world.client.ref(New, "ada").send(1)
    assert await world.client.ref(New, "ada").ask(2) == ["Old 1", "Old 2"]


@pytest.mark.parametrize("has_successor", [True, False])
@simulated
async def test_a_graceful_shutdown_cuts_no_turn_off(world, has_successor):
    started = []

    class Mailer(Slow):
        async def receive(self, message, sender):
            started.append(message)
            return await super().receive(message, sender)

    old = await host_of(world, Mailer)
    ref = world.client.ref(Mailer, "ada")
    await ref.ask(Read())
    calls = asyncio.gather(*(ref.ask(Deposit(7)) for _ in range(20)), return_exceptions=True)
    await asyncio.sleep(0.1)
    if has_successor:
        await host_of(world, Mailer)
    await old.shutdown()
    replies = await calls
    done = [each for each in replies if not isinstance(each, AskTimeout | NodeUnreachable)]
    assert sorted(done) == [*range(7, 7 * len(started), 7)]
    assert len(done) == 20 if has_successor else len(done) > 5


@simulated
async def test_an_entity_whose_turn_outlasts_the_shutdown_is_stopped(world):
    calls = []

    class Hooked(Slow):
        def stopped(self):
            calls.append("stopped")

    node = await world.start(entities=[Hooked])
    await world.client.ref(Hooked, "ada").send(Deposit(10_000))
    await asyncio.sleep(1)
    await world.stop(node)
    assert calls == ["stopped"]
