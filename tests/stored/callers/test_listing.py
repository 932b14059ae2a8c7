"""`list` gives the stored states of a class, from a member and from both clients."""

import asyncio
import random
from dataclasses import dataclass
from typing import Any

import pytest

from holon_actors import Actor, ClusterClient, ConfigError, StoredActor, blocking
from holon_actors.durable import StateUnreadable
from holon_actors.stored.hosting import state_pages
from tests.stored.kit import Account, Ledger, simulated

pytestmark = pytest.mark.slow


async def collect(keys, cls, **options):
    return [pair async for pair in keys.list(cls, **options)]


async def fill(bank, keys):
    await asyncio.gather(*(bank.ref(Account, key).ask(Account.add(len(key))) for key in keys))


@pytest.mark.parametrize("reader", ["host", "member", "client"])
@simulated
async def test_a_listing_has_the_stored_states_in_order_and_starts_no_actor(bank, reader):
    await bank.host_all(Account)
    keys = [f"{shop}/{number}" for shop in ("acme", "acme2", "zoë") for number in range(70)]
    await fill(bank, keys)
    await bank.ref(Account, "acme/5").ask(Account.close())
    await bank.ref(Account, "acme/only read").ask(Account.add(0))
    keys.remove("acme/5")
    bank.sim.crash("a")
    host = await bank.host_all(Account, node="b")
    source = host.cluster if reader == "host" else bank.caller.cluster
    if reader == "client":
        source = ClusterClient(store=bank.sim.store(), system=bank.sim.node("web", bind=None))

    assert await collect(source, Account) == [(key, Ledger(len(key))) for key in sorted(keys)]
    behind = await collect(source, "Account", prefix="acme/", after="acme/67")
    assert [key for key, _ in behind] == ["acme/68", "acme/69", "acme/7", "acme/8", "acme/9"]
    assert await collect(source, Account, prefix="acme/", after="b") == []
    assert not host._keyed_actors.list_hosts()[0].slots


@simulated
async def test_long_keys_are_listed_by_their_whole_prefix_and_can_be_resumed(bank):
    await bank.host_all(Account)
    stem = "é" * 60
    await fill(bank, [f"{stem}{group}{number}" for group in "ab" for number in range(80)])
    listed = await collect(bank.caller.cluster, Account, prefix=f"{stem}a")
    assert sorted(key for key, _ in listed) == sorted(f"{stem}a{number}" for number in range(80))
    rest = await collect(bank.caller.cluster, Account, prefix=f"{stem}a", after=listed[9][0])
    assert rest == listed[10:]


@pytest.mark.parametrize("seed", range(3))
@simulated
async def test_keys_around_the_shortened_length_are_each_given_once(bank, monkeypatch, seed):
    monkeypatch.setattr(state_pages, "PAGE_KEYS", 3)
    rng = random.Random(seed)
    stem = "k" * 63 + rng.choice("ké") + "k" * 60
    ends = ["".join(rng.choices("\x00\x01akéz", k=rng.randrange(3))) for _ in range(60)]
    keys = {stem[: rng.choice([62, 63, 64, 92, 93, 94, 95, 96, 124])] + end for end in ends}
    await bank.host_all(Account)
    await fill(bank, keys)
    for key in rng.sample(sorted(keys), 12):
        prefix = key[: rng.choice([0, 63, 64, 65, 95, len(key)])]
        listed = await collect(bank.caller.cluster, Account, prefix=prefix)
        assert sorted(key for key, _ in listed) == sorted(k for k in keys if k.startswith(prefix))
        last = rng.randrange(len(listed))
        rest = await collect(bank.caller.cluster, Account, prefix=prefix, after=listed[last][0])
        assert rest == listed[last + 1 :]


@simulated
async def test_a_page_of_large_states_is_short_and_a_listing_outlasts_its_host(bank, monkeypatch):
    monkeypatch.setattr(state_pages, "_PAGE_BYTES", 12_000)
    for node in "ab":
        await bank.host_all(Account, node=node)
    for number in range(10):
        await bank.ref(Account, str(number)).ask(Account.note(str(number) * 5_000))
    listed = []
    async for key, state in bank.caller.cluster.list(Account):
        listed.append(state.notes == [key * 5_000])
        if key in "25":
            node = "a" if key == "2" else "b"
            bank.sim.crash(node)
            bank.sim.restart(node)
    assert listed == [True] * 10


@dataclass
class Funds:
    euros: float = 0.0


@simulated
async def test_states_are_upgraded_and_an_unreadable_one_can_be_skipped(bank):
    class Upgraded(StoredActor[Funds], name="Account", version=2):
        @classmethod
        def upgrade(cls, state: dict[str, Any], version: int) -> dict[str, Any]:
            return {"euros": 2 / (state["cents"] - 2)}

    await bank.host_all(Account)
    await fill(bank, ["a", "bb", "ccc"])
    bank.sim.crash("a")
    await bank.host_all(Upgraded, node="b")
    listing = bank.caller.cluster.list(Upgraded)
    assert await anext(listing) == ("a", Funds(-2))
    with pytest.raises(StateUnreadable) as raised:
        await anext(listing)
    rest = await collect(bank.caller.cluster, Upgraded, after=raised.value.key)
    assert rest == [("ccc", Funds(2))]


@simulated
async def test_only_stored_actors_can_be_listed(bank):
    class Plain(Actor):
        def __init__(self, key):
            pass

    bank.caller.cluster.host(Plain)
    for cls in (Plain, "Plain"):
        with pytest.raises(ConfigError, match="StoredActor"):
            await collect(bank.caller.cluster, cls)
    with pytest.raises(ConfigError, match="prefix"):
        bank.caller.cluster.list(Account, prefix=None)


@pytest.mark.system
def test_code_without_await_can_list(tmp_path):
    store = tmp_path / "bank.db"
    with blocking.ActorSystem("bank", ask_timeout=30) as system:
        system.cluster.host(Account, store=store)
        for key in "ba":
            system.cluster.ref(Account, key).ask(Account.add(1))
        with blocking.ClusterClient(store=store, ask_timeout=30) as client:
            for keys in (system.cluster, client):
                assert list(keys.list(Account)) == [("a", Ledger(1)), ("b", Ledger(1))]
