"""What an operator sees of the roster, on simulated hosts of stored actors."""

import asyncio

import pytest

from holon_actors.actors.admin import GetKeyed
from holon_actors.actors.admin.install import admin_of
from holon_actors.actors.keyed.core.suspicion import TROUBLES
from holon_actors.actors.metrics import STORED_HOSTS, STORED_TAKEOVERS, read_system
from tests.stored.kit import Account, Meter, Payer, simulated

pytestmark = pytest.mark.slow


async def start_unjoined(bank, *names, cls=Account):
    systems = [bank.sim.node(name) for name in names]
    for system in systems:
        system.cluster.host(cls, store=bank.sim.store())
    await asyncio.sleep(5)
    return systems


async def survey(system, name=None, key=None):
    return await admin_of(system).ask(GetKeyed(name, key), 30)


@simulated
async def test_a_host_shows_the_hosts_of_all_names_of_its_store_with_their_keys(bank):
    east, _ = await start_unjoined(bank, "east", "west")
    await start_unjoined(bank, "north", cls=Meter)
    for key in range(20):
        await east.cluster.ref(Account, str(key)).ask(Account.add(1))

    report = await survey(east)
    accounts, meters = (entry["hosts"] for entry in report["names"])
    assert [host["node"] for host in accounts + meters] == ["east", "west", "north"]
    assert sum(host["actors"] for host in accounts) == 20
    assert sum(host["shards"] for host in accounts) == meters[0]["shards"] == 4096
    assert report["silent"] == []
    assert read_system(east).value(STORED_HOSTS, "Account") == 2


@simulated
async def test_a_voter_also_shows_the_hosts_that_have_not_joined(bank):
    await bank.host(Account, "joined")
    await start_unjoined(bank, "outside")
    (entry,) = (await survey(bank.caller))["names"]
    assert [(host["node"], host["has_lease"]) for host in entry["hosts"]] == [
        ("joined", True),
        ("outside", True),
    ]


@simulated
async def test_a_takeover_is_shown_once_however_many_hosts_have_seen_it(bank):
    east, west, _ = await start_unjoined(bank, "east", "west", "doomed")
    await start_unjoined(bank, "north", cls=Meter)
    assert read_system(east).value(STORED_TAKEOVERS, "refusing") == 0
    bank.sim.crash("doomed")
    await asyncio.sleep(60)

    accounts, meters = (await survey(west))["names"]
    (takeover,) = accounts["takeovers"]
    assert (takeover["node"], takeover["address"]) == ("doomed", "sim://doomed")
    assert takeover["reason"] == TROUBLES[takeover["cause"]]
    assert 50 < takeover["age_s"] < 60
    assert meters["takeovers"] == []
    assert [host["node"] for host in accounts["hosts"]] == ["east", "west"]
    for system in (east, west):
        assert read_system(system).value(STORED_TAKEOVERS, takeover["cause"]) == 1


@simulated
async def test_a_host_that_leaves_is_no_takeover(bank):
    east, west = await start_unjoined(bank, "east", "west")
    await west.shutdown()
    await asyncio.sleep(10)
    (entry,) = (await survey(east))["names"]
    assert (len(entry["hosts"]), entry["takeovers"]) == (1, [])


@simulated
async def test_a_host_that_alone_lacks_the_store_is_shown_as_suspected(bank):
    east, _ = await start_unjoined(bank, "east", "west")
    bank.sim.network.cut("west", "store")
    await asyncio.sleep(10)
    (entry,) = (await survey(east))["names"]
    assert [host.get("trouble") for host in entry["hosts"]] == [None, TROUBLES["no-store"]]
    bank.sim.network.mend("west", "store")


@simulated
async def test_a_host_that_has_stepped_back_names_the_host_that_it_cannot_reach(bank):
    _, west = await start_unjoined(bank, "east", "west")
    bank.sim.network.cut("east", "west")
    await asyncio.sleep(40)
    report = await survey(west)
    own_row = next(host for host in report["names"][0]["hosts"] if host["node"] == "west")
    assert own_row["stored"]["rivals"] == [{"node": "east", "address": "sim://east"}]
    assert [node["node"] for node in report["silent"]] == ["east"]


@simulated
async def test_only_the_host_of_a_failing_key_reports_its_error_and_its_delay(bank):
    east, _ = await start_unjoined(bank, "east", "west", cls=Payer)
    sender = east.cluster.ref(Payer, "sender")
    keys_by_host = {}
    for key in "abcdefgh":
        keys_by_host[await east.cluster.ref(Payer, key).ask(Payer.locate())] = key
    for host_name, key in keys_by_host.items():
        await sender.ask(Payer.pass_on(east.cluster.ref(Payer, key), [Payer.refuse(False)]))
        await asyncio.sleep(60)
        for host in (await survey(east))["names"][0]["hosts"]:
            is_affected = host["node"] == host_name
            assert [failure["key"] for failure in host["failures"]] == [key] * is_affected
            assert (host["stored"]["message_age_s"] > 30) == is_affected
        assert (await survey(east, "Payer", key))["key"]["failure"]["error"] == "PermissionError"
        await asyncio.sleep(400)  # The message becomes a dead letter.


def test_the_metric_of_takeovers_names_each_cause():
    assert [cause for cause in TROUBLES if cause not in STORED_TAKEOVERS.meaning] == []
