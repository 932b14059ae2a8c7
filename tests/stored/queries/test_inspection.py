"""What tools see of the entities in a store, and what they can do with dead letters."""

import asyncio
from dataclasses import dataclass

import pytest

from holon_actors import flow
from holon_actors.durable import Entity
from holon_actors.stored.queries import dead_letters, entity_queries
from tests.durable.bank import Account, Deposit, Read, action, log_of
from tests.durable.kit import simulated


@simulated
async def test_types_have_their_counts_without_entities_that_were_only_read(world):
    await world.start(entities=[Account])
    connection = world.client._jobs.connection
    for key in "abc":
        await world.client.ref(Account, key).ask(Deposit(1))
    await world.client.ref(Account, "only read").ask(Read())
    await world.client.ref("Cart", "a").send("waits")

    account, cart = await entity_queries.entity_types(connection)

    assert (account.type, account.count, account.waiting) == ("Account", 3, 0)
    assert [(host.version, host.status) for host in account.hosts] == [(1, "running")]
    assert account.hosts[0].address.startswith("sim://")
    assert cart == entity_queries.TypeInfo("Cart", 0, 1, [])
    assert (await entity_queries.entity_types(connection, limit=2))[0].count == 2


@simulated
async def test_keys_are_listed_by_prefix_and_in_pages(world):
    await world.start(entities=[Account])
    connection, long = world.client._jobs.connection, "é" * 100
    names = ["a", "a\x00", "a\x01", "a/b", "ab", "A", "b", f"{long}1", f"{long}12", f"{long}2"]
    for key in names:
        await world.client.ref(Account, key).ask(Deposit(1))

    async def listed(prefix):
        found = []
        while page := await entity_queries.list_entities(
            connection, "Account", prefix, found[-1] if found else None, limit=2
        ):
            found += [each.key for each in page]
        return sorted(found)

    for prefix in ("", "a", "a\x00", "a\x01", "é", f"{long}1", "c"):
        assert await listed(prefix) == sorted(key for key in names if key.startswith(prefix))


@simulated
async def test_an_entity_is_described_with_its_reminders_messages_failure_and_history(world):
    def prepare(account):
        account.state.log = ["x" * 2_000]
        account.remind("fee", Deposit(-1), every="1h")
        account.emit(Deposit(5))
        account.emit([Deposit(6)])

    await world.start(entities=[Account])
    connection, ada = world.client._jobs.connection, world.client.ref(Account, "ada")
    await ada.ask(action(prepare))
    await ada.send(action(lambda account: 1 / 0))
    await ada.send(Deposit(2))
    await asyncio.sleep(2)

    found = await entity_queries.describe_entity(connection, "Account", "ada")

    assert found.state == {"amount": 0, "log": ["x" * 2_000], "friend": None}
    assert (found.version, found.events, found.waiting) == (1, 2, 2)
    assert [(each.name, each.every) for each in found.reminders] == [("fee", 3600)]
    assert found.messages[1].message.json == {"type": "Deposit", "amount": 2}
    assert (found.failure.kind, found.failure.attempts) == ("message", 1)
    assert found.failure.error == "ZeroDivisionError: division by zero"
    assert await entity_queries.read_history(connection, "Account", "ada") == [
        entity_queries.Event(1, "Deposit", {"amount": 5}),
        entity_queries.Event(2, None, [{"amount": 6}]),
    ]
    assert await entity_queries.read_history(connection, "Account", "ada", after=2) == []
    assert not (await entity_queries.describe_entity(connection, "Account", "bob")).exists


@simulated
async def test_a_check_names_unreadable_states_and_missing_types(world):
    @dataclass
    class Numbers:
        log: tuple[int, ...] = ()

    class Changed(Entity[Numbers], name="Account"):
        pass

    await world.start(entities=[Account])
    connection = world.client._jobs.connection
    for key, message in (("fine", Deposit(1)), ("large", "x" * 2_000), ("small", "x")):
        await world.client.ref(Account, key).ask(message)

    assert await entity_queries.check_states(connection, [Account]) == entity_queries.StateReport(
        3, []
    )
    problems = (await entity_queries.check_states(connection, [Changed])).problems
    assert sorted((each.key, each.field) for each in problems) == [
        ("large", "log"),
        ("small", "log"),
    ]
    (missing,) = (await entity_queries.check_states(connection, [])).problems
    assert (missing.type, missing.reason, missing.count) == ("Account", "type-missing", 3)


@simulated
async def test_a_dead_letter_is_replayed_once_or_deleted(world):
    is_fixed = False

    def fails_at_first(account):
        account.state.log.append(["broken", "applied"][1 if is_fixed else 2])

    await world.start(entities=[Account])
    connection, ada = world.client._jobs.connection, world.client.ref(Account, "ada")
    await ada.send("reject")
    await ada.send(action(fails_at_first))
    await asyncio.sleep(320)
    rejected, failed = await dead_letters.list_dead_letters(connection)

    assert (rejected.key, rejected.attempts, rejected.message.json) == ("ada", 1, "reject")
    assert (failed.attempts, failed.message.type) == (5, "Do")
    assert "fails_at_first" in failed.traceback
    assert await dead_letters.list_dead_letters(connection, after=rejected.id) == [failed]
    assert await dead_letters.find_dead_letter(connection, "no id") is None

    is_fixed = True
    both = await asyncio.gather(
        *(dead_letters.replay_dead_letters(connection, [failed.id]) for _ in "12")
    )
    assert sorted(both) == [[], [failed.id]]
    assert await dead_letters.delete_dead_letters(connection, [rejected.id, failed.id]) == [
        rejected.id
    ]
    await asyncio.sleep(2)
    assert await log_of(ada, 1) == ["applied"]
    assert await dead_letters.count_dead_letters(connection) == 0


@pytest.mark.slow
@simulated
async def test_a_replayed_job_starts_once_its_id_is_free(world):
    echo = flow(lambda value: value, name="echo")
    await world.start(echo, entities=[Account], retention=30)
    connection, ada = world.client._jobs.connection, world.client.ref(Account, "ada")
    await world.client.execute(echo, "other", id="taken")
    await ada.ask(action(lambda account: account.submit(echo, "own", id="taken", notify=True)))
    await asyncio.sleep(120)
    (letter,) = await dead_letters.list_dead_letters(connection)

    assert (letter.kind, letter.job, letter.flow) == ("job", "taken", "echo")
    assert letter.message.json == "own"
    await dead_letters.replay_dead_letters(connection, [letter.id])
    refusal = "taken failed the job id 'taken' is used for another job"
    assert await log_of(ada, 2) == [refusal, "taken done own"]
