"""Entities at awkward moments: during an activation, a passivation or a shutdown."""

import asyncio
import enum
import gc
from collections import deque
from unittest.mock import create_autospec

import pytest

from holon_actors import AskTimeout, ConfigError, flow
from holon_actors.actors.errors import HandlerCancelled
from holon_actors.durable import DurableEngine, Entity, EntityRef
from tests.durable.bank import Account, Balance, Deposit, action, log_of
from tests.durable.kit import active_keys, simulated


@flow
def double(number):
    return number * 2


async def host_of(world, *entities, **options):
    return world.engines[await world.start(entities=entities or [Account], **options)]


@simulated
async def test_messages_that_were_stored_without_a_host_come_before_the_first_ask(world):
    account = world.client.ref(Account, "ada")
    await asyncio.gather(*(account.send(Deposit(1)) for _ in range(200)))
    assert await (await host_of(world)).ref(Account, "ada").ask(Deposit(0)) == 200


class Importer(Account):
    async def receive(self, message, sender):
        await asyncio.sleep(message.amount)
        return super().receive(message, sender)


@pytest.mark.slow
@pytest.mark.parametrize("is_active", [True, False])
@simulated
async def test_slow_stored_messages_hold_up_neither_an_ask_nor_a_shutdown(world, is_active):
    importer = DurableEngine(world.sim.store()).ref(Importer, "ada")

    async def send_all():
        await asyncio.gather(
            *(world.client.ref(Importer, "ada").send(Deposit(1)) for _ in range(24))
        )

    if not is_active:
        await asyncio.create_task(send_all())
    engine = await host_of(world, Importer)
    if is_active:
        await importer.ask(Deposit(0))
        await asyncio.create_task(send_all())
    await asyncio.sleep(1)
    assert await importer.ask(Deposit(0), timeout=3 if is_active else 12) < 20
    for _ in range(2):
        began = world.sim.time()
        await engine.shutdown()
        assert world.sim.time() - began < 2.5
        engine = await host_of(world, Importer)
        await asyncio.sleep(1)
    await asyncio.sleep(24)
    assert await importer.ask(Deposit(0)) == 24


@simulated
async def test_an_ask_follows_the_sends_of_its_task_through_another_engine(world):
    account = (await host_of(world)).ref(Account, "ada")
    await account.ask(Deposit(1))
    await world.client.ref(Account, "ada").send(Deposit(1))
    assert await account.ask(Deposit(1)) == 3


@simulated
async def test_more_callers_than_max_active_do_not_displace_each_other(world):
    engine = await host_of(world, max_active=2)
    asks = (world.client.ref(Account, str(n)).ask(Deposit(1)) for n in range(40))
    assert await asyncio.gather(*asks) == [1] * 40
    await asyncio.sleep(0.5)
    assert len(active_keys(engine)) <= 2


@simulated
async def test_a_stopped_hook_that_hangs_does_not_block_its_entity_for_ever(world):
    class Stuck(Account, idle_timeout=1):
        async def stopped(self):
            await asyncio.sleep(1_000)

    account = (await host_of(world, Stuck)).ref(Stuck, "ada")
    await account.ask(Deposit(1))
    await asyncio.sleep(2)
    assert await account.ask(Deposit(1)) == 2
    assert 10 < world.sim.time() < 13


@simulated
async def test_a_stopped_hook_gives_way_to_the_turn_that_it_waits_for(world):
    class Guest(Account):
        async def stopped(self):
            await self.ask(Room.ref("hall"), None)

    class Room(Entity[Balance]):
        async def receive(self, message, sender):
            if message is not None:
                await asyncio.sleep(1)
                return await self.ask(Guest.ref("ada"), message)
            return None

    engine = await host_of(world, Guest, Room)
    await engine.ref(Guest, "ada").ask(Deposit(1))
    asked = asyncio.create_task(engine.ref(Room, "hall").ask(Deposit(1), timeout=3))
    await asyncio.sleep(0.5)
    await engine.shutdown()
    assert await asked == 2


@simulated
async def test_a_send_to_an_invalid_reference_fails_its_turn(world):
    account = (await host_of(world)).ref(Account, "ada")
    with pytest.raises(ConfigError, match="1 to 512"):
        await account.ask(action(lambda self: self.send(EntityRef("Account", 5), Deposit(1))))
    assert [each async for each in account.history(after=2**64)] == []


@simulated
async def test_a_turn_in_flight_can_ask_other_entities_while_the_last_host_drains(world):
    class Teller(Entity[Balance]):
        async def receive(self, message, sender):
            await asyncio.sleep(1)
            return await self.ask(Account.ref("ada"), message)

    engine = await host_of(world, Teller, Account)
    asked = asyncio.create_task(engine.ref(Teller, "1").ask(Deposit(5), timeout=3))
    await asyncio.sleep(0.5)
    await engine.shutdown()
    assert await asked == 5


@simulated
async def test_the_last_host_creates_the_submitted_jobs_before_it_stops(world):
    await world.start(double)
    engine = await host_of(world)
    submit = action(lambda self: self.submit(double, 21, id="late"))
    account = engine.ref(Account, "ada")
    await account.send(submit)
    await account.ask(Deposit(1))
    await engine.shutdown()
    assert await world.client.job("late") == 42


@simulated
async def test_submitting_a_finished_job_again_reports_its_end(world):
    await world.start(double, entities=[Account])
    submit = action(lambda self: self.submit(double, 21, id="same", notify=True))
    for key, length in (("ada", 1), ("ada", 2), ("bob", 1)):
        account = world.client.ref(Account, key)
        await account.ask(submit)
        assert await log_of(account, length) == ["same done 42"] * length


@simulated
async def test_a_job_exists_when_the_caller_of_its_turn_gets_the_reply(world):
    engine = await host_of(world)
    await world.start(double)
    job_id = await engine.ref(Account, "ada").ask(action(lambda self: self.submit(double, 21)))
    assert await engine.job(job_id) == 42


@simulated
async def test_a_jump_of_the_hosts_clock_does_not_delay_a_submitted_job(world):
    node = await world.start(double, entities=[Account])
    account = world.client.ref(Account, "ada")
    await account.ask(Deposit(1))

    def submit(self):
        world.sim.skew(node, offset=1_000)
        return self.submit(double, 21)

    assert await world.client.job(await account.ask(action(submit), None)) == 42
    assert world.sim.time() < 5


@simulated
async def test_each_ask_to_a_busy_entity_has_its_own_timeout(world):
    class Slow(Account):
        async def receive(self, message, sender):
            await asyncio.sleep(message)

    async def waited(timeout):
        with pytest.raises(AskTimeout):
            await slow.ask(20, timeout)
        return round(world.sim.time() - began, 1)

    slow = (await host_of(world, Slow)).ref(Slow, "ada")
    await slow.ask(0)
    began = world.sim.time()
    assert await asyncio.gather(*map(waited, (3, 1, 5, 3))) == [3, 1, 5, 3]


@simulated
async def test_asks_to_an_entity_that_is_not_active_share_the_lookup(world, monkeypatch):
    await host_of(world)
    reads, read = [], world.client._store.read
    monkeypatch.setattr(world.client._store, "read", lambda *a: reads.append(a) or read(*a))
    account = world.client.ref(Account, "ada")
    replies = await asyncio.gather(*(account.ask(Deposit(1)) for _ in range(50)))
    assert sorted(replies) == [*range(1, 51)]
    assert len(reads) < 20


@simulated
async def test_a_deleted_entity_is_stopped_before_the_next_one_starts(world):
    calls = []

    class Hooked(Account, idle_timeout=1):
        def started(self):
            calls.append("started")

        def stopped(self):
            calls.append("stopped")

    account = (await host_of(world, Hooked)).ref(Hooked, "ada")
    for _ in range(2):
        await account.ask(action(Entity.delete))
    await asyncio.sleep(2)
    assert calls == ["started", "stopped"] * 2


@simulated
async def test_a_coroutine_from_a_plain_handler_starts_after_the_earlier_commits(world):
    async def is_durable(self):
        return self._holon_guard.key.writes.is_saved

    account = (await host_of(world)).ref(Account, "ada")
    await account.ask(Deposit(1))
    asks = account.ask(Deposit(1)), account.ask(action(is_durable))
    assert await asyncio.gather(*asks) == [2, True]


class Abort(BaseException):
    pass


@pytest.mark.parametrize(
    ("cls", "seen_class"), [(Abort, Exception), (asyncio.CancelledError, HandlerCancelled)]
)
@simulated
async def test_a_base_exception_fails_its_turn_and_is_not_repeated(world, cls, seen_class):
    def abort(self):
        self.state.amount += 1
        raise cls

    account = (await host_of(world)).ref(Account, "ada")
    with pytest.raises(seen_class):
        await account.ask(action(abort))
    assert await account.ask(Deposit(0)) == 0


@simulated
async def test_a_member_of_a_string_enum_is_its_text_as_a_key_and_as_an_id(world):
    Known = enum.StrEnum("Known", ["ada"])
    await host_of(world)
    assert await world.client.ref(Account, Known.ada).ask(Deposit(1), id=Known.ada) == 1
    assert await world.client.ref(Account, "ada").ask(Deposit(1), id="ada") == 1


@pytest.mark.slow
@simulated
async def test_a_client_that_is_dropped_leaves_no_task(world):
    await host_of(world)
    client = DurableEngine(world.sim.store())
    await client.ref(Account, "ada").ask(Deposit(1))
    (run,) = client._stored_calls._client._runs.values()
    del client
    gc.collect()
    await asyncio.sleep(1)
    assert run.caller.system._shutdown.done()


@simulated
async def test_a_client_waits_only_briefly_for_a_dead_host_when_it_shuts_down(world):
    node = await world.start(entities=[Account])
    account = world.client.ref(Account, "ada")
    await account.ask(Deposit(1))
    world.sim.crash(node)
    with pytest.raises(AskTimeout):
        await account.ask(Deposit(1), timeout=0.1)
    began = world.sim.time()
    await world.client.shutdown()
    assert world.sim.time() - began < 1.5


@simulated
async def test_a_reminder_is_on_time_on_a_host_that_has_an_outdated_activation(world):
    class Lasting(Account, idle_timeout="1h"):
        pass

    frozen, account = await world.start(entities=[Lasting]), world.client.ref(Lasting, "ada")
    await account.ask(Deposit(1))
    world.sim.pause(frozen)
    other = await world.start(entities=[Lasting])
    remind = action(lambda self: self.remind("r", action(lambda self: self.emit(1)), after=15))
    await asyncio.sleep(15)
    await world.engines[other].ref(Lasting, "ada").ask(remind)
    world.sim.resume(frozen)
    await world.stop(other)
    await asyncio.sleep(17)
    assert [each async for each in account.history()] == [(1, 1)]


@simulated
async def test_a_reference_in_the_result_of_a_job_can_be_asked(world):
    @flow(durable=True)
    async def open_account(name: str):
        return {"account": Account.ref(name)}

    await world.start(open_account, entities=[Account])
    result = await world.client.execute(open_account, "ada")
    assert await result["account"].ask(Deposit(3)) == 3


async def test_a_send_to_the_mock_of_a_reference_can_be_awaited():
    ref = create_autospec(EntityRef, instance=True)
    await ref.send(Deposit(1))
    ref.send.assert_awaited_once_with(Deposit(1))


@simulated
async def test_a_task_can_ask_its_entity_while_a_later_handler_waits(world):
    tasks = []

    async def ask_later():
        await asyncio.sleep(1)
        return await Account.ref("ada").ask(Deposit(1))

    account = (await host_of(world)).ref(Account, "ada")
    await account.ask(action(lambda self: tasks.append(asyncio.create_task(ask_later()))))
    await account.ask(action(lambda self: asyncio.sleep(2)))
    assert await tasks[0] == 1


@simulated
async def test_the_references_in_a_deque_of_a_reply_can_be_asked(world):
    await host_of(world)
    reply = await world.client.ref(Account, "ada").ask(action(lambda _: deque([Account.ref("b")])))
    assert await reply[0].ask(Deposit(1)) == 1
