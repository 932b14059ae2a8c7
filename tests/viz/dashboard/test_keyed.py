"""The routes of the Keys view, on simulated hosts of stored actors."""

import asyncio
import json

import pytest

from holon_actors.viz.dashboard import keyed_api
from holon_actors.viz.dashboard.keyed_api import KeyedCluster
from holon_actors.viz.dashboard.routes import OwnSystem, Request
from tests.stored.kit import Account, find_outcome, simulated

pytestmark = pytest.mark.slow


class CountingSource(OwnSystem):
    def __init__(self, system):
        super().__init__(system)
        self.surveys = 0

    async def ask(self, request, timeout_s=None):
        self.surveys += not getattr(request, "is_local", True)
        return await super().ask(request, timeout_s)


def watch(*sources):
    return KeyedCluster(dict(enumerate(sources)), asyncio.get_running_loop().time)


async def read_stored(keyed):
    (entry,) = (await keyed.read_facts())["keyed"]["names"]
    return entry["hosts"][0]["stored"]


@simulated
async def test_only_a_system_with_keyed_actors_is_asked_for_a_survey(bank):
    bystander = CountingSource(bank.sim.node("bystander"))
    voter = CountingSource(bank.caller)
    keyed = watch(bystander, voter)
    assert await keyed.read_facts() == {"keyed": None, "hosts_error": None}

    await bank.host(Account)
    await asyncio.sleep(5)
    pages = await asyncio.gather(*(keyed.read_facts() for _ in range(3)))
    assert [facts["keyed"]["names"][0]["name"] for facts in pages] == ["Account"] * 3
    assert (bystander.surveys, voter.surveys) == (0, 1)


@simulated
async def test_many_keys_lengthen_the_pause_between_surveys(bank, monkeypatch):
    monkeypatch.setattr(keyed_api, "_KEYS_PER_S", 2)
    await bank.host(Account)
    await asyncio.gather(*(bank.ref(Account, str(key)).ask(Account.add(0)) for key in range(20)))
    voter = CountingSource(bank.caller)
    keyed = watch(voter)
    for _ in range(15):
        assert (await keyed.read_facts())["keyed"]["pause_s"] == 10
        await asyncio.sleep(1)
    assert voter.surveys == 2


@simulated
async def test_an_outage_of_the_store_shows_the_unsaved_key_without_its_state(bank):
    await bank.host(Account)
    await bank.ref(Account).ask(Account.add(1))
    keyed = watch(OwnSystem(bank.caller))
    bank.sim.network.cut("a", "store")
    bank.ref(Account).tell(Account.note("a secret"))
    await asyncio.sleep(60)

    stored = await read_stored(keyed)
    assert (stored["unsaved"], "unavailable" in stored["problem"]) == (1, True)
    assert stored["slow_writes"] == [{"key": "ada", "age_s": pytest.approx(60, abs=1)}]
    survey = await keyed.describe_key(Request({"name": "Account", "key": "ada"}))
    assert survey["key"]["actors"][0]["doing"].startswith("idle; its state is being saved, and")
    assert "secret" not in json.dumps(survey)

    bank.sim.network.mend("a", "store")
    await asyncio.sleep(60)
    stored = await read_stored(keyed)
    assert (stored["unsaved"], stored["slow_writes"], stored["problem"]) == (0, [], None)


@simulated
async def test_a_conflict_is_reported_with_its_age(bank):
    await bank.host(Account)
    await bank.ref(Account).ask(Account.add(1))
    earlier_rows = bank.copy_rows()
    await bank.ref(Account).ask(Account.add(1))
    bank.go_back_to(earlier_rows)
    await find_outcome(bank.ref(Account).ask(Account.add(1)))
    await asyncio.sleep(10)
    stored = await read_stored(watch(OwnSystem(bank.caller)))
    assert (stored["conflicts"], round(stored["conflict_age_s"])) == (1, 10)


@pytest.mark.parametrize("limit", ["0", "1001", "-1", "many", "²"])
async def test_an_invalid_limit_is_one_error(limit):
    with pytest.raises(ValueError, match="limit must be from 1 to 1000"):
        await watch().describe_name(Request({"name": "Account", "limit": limit}))


@pytest.mark.parametrize("key", ["", "k" * 513])
async def test_an_invalid_key_is_one_error(key):
    with pytest.raises(ValueError, match="1 to 512 characters"):
        await watch().describe_key(Request({"name": "Account", "key": key}))
