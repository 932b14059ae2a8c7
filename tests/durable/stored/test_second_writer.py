"""Two clusters on one store cause an error that names the cure, and nothing else causes it."""

import asyncio
import logging

import pytest

from holon_actors import ActorStopped
from holon_actors.durable.stored import second_writer
from tests.durable.stored.kit import Account, find_outcome, simulated

pytestmark = pytest.mark.slow

LARGE_NOTE = "x" * 100_000


@pytest.fixture
def alarms(caplog, monkeypatch):
    """Return a function that lists the check's errors, whose logger a simulation would mute."""
    monkeypatch.setattr(second_writer, "_logger", logging.getLogger(__name__))
    return lambda: [record.getMessage() for record in caplog.records if record.name == __name__]


def start_lone_host(sim, name):
    system = sim.node(name, bind=None)
    system.cluster.host(Account, store=sim.store())
    return system.cluster


async def poll(refs, seconds):
    for _ in range(seconds // 2):
        await asyncio.gather(*(find_outcome(ref.ask(Account.add(0))) for ref in refs))
        await asyncio.sleep(2)


def count_read_bytes(store):
    """Return a list that gets the size of each row that is read from now on."""
    sizes = []
    read = store.read

    async def read_and_count(*args, **kwargs):
        snapshot = await read(*args, **kwargs)
        sizes.extend(len(row.value) for rows in snapshot.rows for row in rows)
        return snapshot

    store.read = read_and_count
    return sizes


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (Account.add(0), Account.add(1)),
        (Account.add(1), Account.add(1)),
        (Account.add(1), Account.close()),
        (Account.note(LARGE_NOTE), Account.add(1)),
    ],
    ids=["created", "changed", "deleted", "large"],
)
@simulated
async def test_a_host_that_only_reads_notices_the_change_of_another(bank, alarms, first, second):
    account = start_lone_host(bank.sim, "reader").ref(Account, "ada")
    await account.ask(first)
    await start_lone_host(bank.sim, "writer").ref(Account, "ada").ask(second)
    await poll([account], 60)
    (alarm,) = alarms()
    assert alarm.startswith("reader replies with a state of holon://cluster/keyed/Account/ada")
    assert all(words in alarm for words in ("one cluster", "ClusterClient", "applied one late"))
    await poll([account], 600)
    assert len(alarms()) == 2


@simulated
async def test_each_of_many_keys_in_use_gets_its_turn(bank, alarms):
    await bank.host(Account)
    accounts = [bank.ref(Account, str(number)) for number in range(300)]
    await poll(accounts, 2)
    await start_lone_host(bank.sim, "script").ref(Account, "7").ask(Account.add(1))
    await poll(accounts, 32)
    (alarm,) = alarms()
    assert "/Account/7 " in alarm


@simulated
async def test_the_conflict_of_a_lone_host_names_the_cure(bank):
    account = start_lone_host(bank.sim, "first").ref(Account, "ada")
    await account.ask(Account.add(1))
    await start_lone_host(bank.sim, "second").ref(Account, "ada").ask(Account.add(1))
    with pytest.raises(ActorStopped, match=r"another writer came first\. .* with a ClusterClient"):
        await account.ask(Account.add(1))


@simulated
async def test_deploys_freezes_splits_and_a_neighbour_cause_no_error(bank, alarms):
    sim = bank.sim
    await bank.host(Account, "a")
    await bank.host(Account, "b")
    accounts = [bank.ref(Account, str(number)) for number in range(8)]
    accounts.append(start_lone_host(sim, "neighbour").ref(Account, "its own"))

    async def change_now_and_then():
        while True:
            for message in (Account.add(1), Account.note(LARGE_NOTE), Account.close()):
                await asyncio.gather(*(find_outcome(ref.ask(message)) for ref in accounts))
                await poll(accounts, 4)

    changes = asyncio.create_task(change_now_and_then())
    await asyncio.sleep(10)
    await sim.node("a").shutdown(drain=True)
    await bank.crash_and_restart("a")
    sim.pause("b")
    await asyncio.sleep(20)
    sim.resume("b")
    await asyncio.sleep(15)
    sim.network.isolate("b")
    await asyncio.sleep(20)
    sim.network.heal()
    await asyncio.sleep(15)
    changes.cancel()
    assert alarms() == []


@simulated
async def test_the_check_reads_a_large_state_only_once_for_each_write_of_another(bank, alarms):
    account = start_lone_host(bank.sim, "reader").ref(Account, "ada")
    await account.ask(Account.note(LARGE_NOTE))
    sizes = count_read_bytes(bank.sim.store())
    await poll([account], 30)
    assert 0 < sum(sizes) < 2_000

    # The other host writes the head twice, and leaves the state as it was.
    other_account = start_lone_host(bank.sim, "other").ref(Account, "ada")
    for message in (Account.plan("interest", 1, 3600), Account.cancel("interest")):
        await other_account.ask(message)
    await bank.sim.node("other").shutdown()
    await poll([account], 10)
    sizes.clear()
    await poll([account], 30)
    assert sum(sizes) < 2_000
    assert alarms() == []

    await asyncio.sleep(10)
    sizes.clear()
    await asyncio.sleep(60)
    assert sizes == []
