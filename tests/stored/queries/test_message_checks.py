"""The check before a deploy reads reminders and waiting messages."""

from dataclasses import dataclass, field

import pytest

from holon_actors import message
from holon_actors.durable import Entity, EntityRef
from holon_actors.persistence.codec import values
from holon_actors.persistence.rows import Name, Stored, entity_layouts, keys
from holon_actors.storage.store import ABSENT, Write
from holon_actors.stored.queries import entity_queries
from tests.durable.bank import Account, Balance, Deposit, action
from tests.durable.kit import simulated
from tests.stored.states.test_values import stored_fee


@message(name="checks.Known")
class Known:
    to: EntityRef | None = None


# A message whose class no code has.
GONE = values.dump(Known()).replace(b"checks.Known", b"checks.Other")


async def store(world, key, contents):
    rows = [
        row
        for at, data in enumerate(contents)
        for row in entity_layouts.delivery(Name("Account", key), Stored(data, at), keys.number(at))
    ]
    await world.client._jobs.connection.write(Write(b"?" + key.encode(), ABSENT, 1, None, rows))


def check(world, entity=Account):
    return entity_queries.check_states(world.client._jobs.connection, [entity])


@simulated
async def test_readable_reminders_and_messages_are_counted(world):
    node = await world.start(entities=[Account])
    ada = world.client.ref(Account, "ada")
    await ada.ask(action(lambda account: account.remind("fee", Deposit(-1), every="1d")))
    await world.stop(node)
    await ada.send(Known(ada))
    await ada.send("plain")

    report = await check(world)

    assert (report.reminders, report.messages, report.problems) == (1, 2, [])


@pytest.mark.slow
@simulated
async def test_many_messages_with_one_fault_are_one_problem(world):
    await store(world, "ada", [values.dump("fine"), *[GONE] * 300])
    await store(world, "bob", [GONE] * 200)
    found = await entity_queries.describe_entity(world.client._jobs.connection, "Account", "ada")

    report = await check(world)

    (problem,) = report.problems
    assert (report.messages, problem.reason, problem.count) == (501, "unreadable-message", 500)
    assert (problem.key, problem.id, problem.message_type) == ("ada", found.messages[1].id, "Other")


@simulated
async def test_a_message_that_would_lose_a_removed_field_is_a_problem(world):
    await store(
        world, "ada", [stored_fee(cents=1), stored_fee(values.dump_command, cents=1, tip=2)]
    )

    (problem,) = (await check(world)).problems

    assert (problem.reason, problem.count) == ("unreadable-message", 1)
    assert "tip" in problem.detail


def test_the_result_of_a_job_is_a_problem_only_if_it_would_lose_a_field():
    def error_of(data):
        update = Stored(data, 0.0, update=["job", "succeeded", None])
        return entity_queries._error_of("message", update, Account)

    assert "euros" in error_of(stored_fee(euros=5))
    assert [error_of(each) for each in (b"", GONE, stored_fee(cents=5))] == [None] * 3


@simulated
async def test_errors_that_differ_for_every_message_are_a_few_problems(world, monkeypatch):
    def load(data):
        raise ValueError(data.hex())

    await store(world, "ada", [values.dump(Deposit(number)) for number in range(50)])
    monkeypatch.setattr(values, "load_message", load)

    assert [each.count for each in (await check(world)).problems] == [1, 1, 1, 1, 1, 45]


@pytest.mark.slow
@simulated
async def test_a_state_that_only_a_new_default_makes_too_large_is_no_problem(world):
    @dataclass
    class Larger(Balance):
        notes: str = field(default_factory=lambda: "x" * 2**20)

    class Changed(Entity[Larger], name="Account"):
        pass

    await world.start(entities=[Account])
    await world.client.ref(Account, "ada").ask(Deposit(1))

    assert (await check(world, Changed)).problems == []


@simulated
async def test_an_event_and_a_reply_that_would_be_refused_are_problems(world):
    await store(world, "ada", [values.dump("fine")])
    name = Name("Account", "ada")
    rows = [
        (name.history + keys.number(7), stored_fee(euros=5)),
        (name.id_key("pay-1"), entity_layouts.UsedId(b"", stored_fee(euros=5)).packed()),
        (name.id_key("sent"), entity_layouts.UsedId(b"", None).packed()),
    ]
    await world.client._jobs.connection.write(Write(b"?rows", ABSENT, 1, None, rows))

    problems = (await check(world)).problems

    found = [(problem.reason, problem.key, problem.id) for problem in problems]
    assert found == [("unreadable-event", "ada", "7"), ("unreadable-reply", "ada", "pay-1")]
    assert all("WireName('euros')" in problem.detail for problem in problems)
