"""A waiting message or a reminder is dropped, and becomes a dead letter."""

import asyncio

import pytest

from holon_actors.durable.admin import MessageNotFound, drop_messages
from holon_actors.persistence.codec import dump_error, values
from holon_actors.persistence.rows import DEAD_LETTERS, DeadLetter, Stored
from holon_actors.storage.store import ABSENT, Write
from holon_actors.stored.queries import dead_letters, entity_queries
from holon_actors.stored.queries.entity_queries import entity_types
from tests.durable.bank import Account, Deposit, Read, action, log_of
from tests.durable.kit import simulated

FAIL = action(lambda account: 1 / 0)


def connection_of(world):
    return world.client._jobs.connection


def shown(world):
    return entity_queries.describe_entity(connection_of(world), "Account", "ada")


def drop(world, *ids, reminders=()):
    return drop_messages(connection_of(world), "Account", "ada", ids, reminders)


def letters(world):
    return dead_letters.list_dead_letters(connection_of(world))


async def send(world, *messages):
    ada = world.client.ref(Account, "ada")
    for each in messages:
        await ada.send(each)
    await asyncio.sleep(1)
    return ada


@simulated
async def test_the_failed_message_is_dropped_and_the_others_do_not_wait_for_its_retry(world):
    await world.start(entities=[Account])
    ada = await send(world, FAIL, "next")

    (dropped,) = await drop(world)
    await asyncio.sleep(2)

    found, (letter,) = await shown(world), await letters(world)
    assert (found.waiting, found.failure, found.state["log"]) == (0, None, ["next"])
    assert (letter.id, letter.kind, letter.attempts) == (dropped.dead_letter, "message", 1)
    assert "ZeroDivisionError" in letter.error
    assert await ada.ask(Deposit(1)) == 1


@simulated
async def test_a_failed_message_keeps_its_retry_when_others_are_dropped(world):
    await world.start(entities=[Account])
    ada = world.client.ref(Account, "ada")
    await ada.ask(action(lambda account: account.remind("fee", "fee", every="1h")))
    await send(world, FAIL, "unwanted")
    before = await shown(world)

    await drop(world, before.messages[1].id, reminders=["fee"])

    after = await shown(world)
    assert (after.failure, after.waiting, after.reminders) == (before.failure, 1, [])
    await asyncio.sleep(8)
    assert (await shown(world)).failure.attempts == 2


@pytest.mark.slow
@simulated
async def test_a_failed_periodic_reminder_continues_with_its_next_interval(world):
    await world.start(entities=[Account])
    ada = world.client.ref(Account, "ada")
    await ada.ask(action(lambda account: account.remind("fee", FAIL, after=1, every=600)))
    await asyncio.sleep(3)
    (before,) = (await shown(world)).reminders

    (dropped,) = await drop(world)

    assert (dropped.kind, dropped.id, dropped.next_due) == ("reminder", "fee", before.due + 600)
    await asyncio.sleep(590)
    assert (await shown(world)).failure is None
    await asyncio.sleep(10)
    assert (await shown(world)).failure.attempts == 1


@simulated
async def test_messages_dropped_without_a_host_leave_no_entity_and_are_replayed_in_order(world):
    ada = await send(world, *"abcd")
    _, b, c, _ = (each.id for each in (await shown(world)).messages)

    await drop(world)
    await drop(world, c, b, c)

    connection = connection_of(world)
    assert not any(info.count for info in await entity_types(connection))
    await dead_letters.replay_dead_letters(connection, [each.id for each in await letters(world)])
    await world.start(entities=[Account])
    assert await log_of(ada, 4) == [*"dabc"]


@simulated
async def test_nothing_is_dropped_if_an_id_or_a_name_is_unknown(world):
    with pytest.raises(MessageNotFound, match="has no waiting message, and no reminder"):
        await drop(world)
    await send(world, "a")
    (known,) = (await shown(world)).messages

    for unknown in ("", "xyz", "00" * 16, known.id[:8]):
        with pytest.raises(MessageNotFound, match=f"with the id {unknown!r}"):
            await drop(world, known.id, unknown)
    with pytest.raises(MessageNotFound, match="no reminder with the name 'fee'"):
        await drop(world, known.id, reminders=["fee"])

    assert ((await shown(world)).waiting, await letters(world)) == (1, [])


@simulated
async def test_the_running_turn_of_a_dropped_message_is_not_committed(world):
    async def slow(account):
        await asyncio.sleep(5)
        account.state.log.append("slow")

    await world.start(entities=[Account])
    ada = await send(world, action(slow), "next")

    await drop(world)

    assert await log_of(ada, 1) == ["next"]


@pytest.mark.slow
@simulated
async def test_each_message_is_either_handled_or_dropped_once_while_a_host_runs(world):
    await world.start(entities=[Account])
    world.sim.store().notify = lambda signals: None  # or the host would win each race
    ada, sent = world.client.ref(Account, "ada"), [str(number) for number in range(60)]

    async def drop_after(seconds):
        await asyncio.sleep(seconds)
        await drop(world)

    for number, each in enumerate(sent):
        await ada.send(each)
        drops = [drop_after(number * 0.004) for _ in range(2)]
        for outcome in await asyncio.gather(*drops, return_exceptions=True):
            assert outcome is None or isinstance(outcome, MessageNotFound)

    handled = (await ada.ask(Read())).log
    dropped = [each.message.value for each in await letters(world)]
    assert handled
    assert dropped
    assert sorted(handled + dropped) == sorted(sent)


@simulated
async def test_a_drop_whose_response_is_lost_drops_one_message(world, monkeypatch):
    await world.start(entities=[Account])
    await send(world, FAIL, FAIL)
    connection = connection_of(world)
    write = connection.write

    async def seems_to_conflict(each):
        await write(each)
        return False

    monkeypatch.setattr(connection, "write", seems_to_conflict)

    (dropped,) = await drop(world)

    assert [each.id for each in await letters(world)] == [dropped.dead_letter]


@simulated
async def test_the_dead_letter_of_an_ask_is_listed_and_replayed_as_a_message(world):
    connection = connection_of(world)
    content = Stored(values.dump("asked"), 1.0).packed()
    letter = DeadLetter("Account", "ada", "ask", content, dump_error(ValueError()), 3, 1.0)
    await connection.write(Write(DEAD_LETTERS + b"1", ABSENT, 1, letter.packed()))

    (found,) = await letters(world)

    assert (found.kind, found.message.json, found.job) == ("ask", "asked", None)
    await dead_letters.replay_dead_letters(connection, [found.id])
    await world.start(entities=[Account])
    assert await log_of(world.client.ref(Account, "ada"), 1) == ["asked"]
