"""Any member says where keys are and why messages wait, in reports, metrics and the log."""

import asyncio
from collections import Counter

import pytest

from holon_actors.actors import metrics
from holon_actors.actors.admin import Asked, Deliver
from holon_actors.actors.admin.install import admin_of
from holon_actors.actors.keyed import slot_walks
from tests.actors.keyed.watched_cluster import KEYS, Room, in_cluster

pytestmark = pytest.mark.slow

MEMBERS = ("voter", "gateway", "east")


def read(cluster, member, metric):
    return metrics.read_system(cluster.systems[member]).value(metric, "Room")


def list_waits(report):
    return [(row["node"], row["messages"], row["reason"]) for row in report["waiting"]]


@in_cluster
async def test_a_cluster_without_keyed_actors_gets_none_by_a_survey(cluster):
    for member in MEMBERS:
        assert await cluster.survey(member, "Room", "a") == {"names": [], "key": None, "silent": []}
    assert [system._keyed for system in cluster.systems.values()] == [None] * 4


@in_cluster
async def test_each_member_reports_the_counts_of_all_hosts(cluster):
    await cluster.host("east", "west")
    actors = Counter((await cluster.locate_all()).values())
    await cluster.join("bystander")
    await asyncio.sleep(2)
    for member in (*MEMBERS, "bystander"):
        (room,) = (await cluster.survey(member))["names"]
        assert {host["node"]: host["actors"] for host in room["hosts"]} == actors
        assert sum(host["shards"] for host in room["hosts"]) == 4096
    for host in room["hosts"]:
        assert read(cluster, host["node"], metrics.KEYED_ACTORS) == host["actors"]
        assert read(cluster, host["node"], metrics.KEYED_SHARDS) == host["shards"]
    assert cluster.systems["bystander"]._keyed is None
    assert not cluster.systems["voter"]._keyed.names


@in_cluster
async def test_a_key_is_located_without_starting_its_actor(cluster):
    await cluster.host("east", "west")
    reports = [(await cluster.survey("voter", "Room", key))["key"] for key in KEYS]
    assert [(report["actors"], report["reason"]) for report in reports] == [([], None)] * len(KEYS)
    assert {
        report["key"]: report["host"]["node"] for report in reports
    } == await cluster.locate_all()


@in_cluster
async def test_a_stuck_actor_is_found_with_and_without_its_key(cluster):
    await cluster.host("east", "west")
    hosts = await cluster.locate_all()
    cluster.ref(KEYS[3]).tell(Room.work(30))
    cluster.ref(KEYS[3]).tell(Room.say("hello"))
    await asyncio.sleep(2)
    for member in MEMBERS:
        report = await cluster.survey(member, "Room", KEYS[3])
        (actor,) = report["key"]["actors"]
        assert (actor["node"], actor["unread"]) == (hosts[KEYS[3]], 1)
        assert actor["doing"].startswith("handling Room.work for 2")
        assert [row["key"] for row in report["names"][0]["slow"]] == [KEYS[3]]
        (handler,) = [row for host in report["names"][0]["hosts"] for row in host["slow_handlers"]]
        assert (handler["key"], int(handler["age_s"])) == (KEYS[3], 2)


@in_cluster
async def test_messages_without_a_host_are_counted_at_their_caller(cluster):
    for key in ("a", "a", "b"):
        cluster.ref(key).tell(Room.say("hello"))
    await asyncio.sleep(1)
    report = await cluster.survey("voter", "Room", "a")
    reason = "no member has called cluster.host for 'Room'"
    assert list_waits(report["names"][0]) == [("gateway", 3, reason)]
    assert list_waits(report["key"]) == [("gateway", 2, reason)]
    assert report["key"]["host"] is None
    assert read(cluster, "gateway", metrics.KEYED_WAITING) == 3
    assert read(cluster, "gateway", metrics.KEYED_WAITING_AGE) == pytest.approx(1, abs=0.2)
    assert report["names"][0]["waiting"][0]["age_s"] == pytest.approx(1, abs=0.2)


@in_cluster
async def test_a_handoff_shows_the_old_actor_and_the_held_messages(cluster):
    await cluster.host("east")
    for key in KEYS:
        cluster.ref(key).tell(Room.work(30))
    await cluster.host("west")
    for key in KEYS:
        cluster.ref(key).tell(Room.say("hello"))
    await asyncio.sleep(1)
    (room,) = (await cluster.survey("voter"))["names"]
    moving = room["hosts"][0]["moving"]
    reason = "its previous actor is still finishing at sim:east"
    assert list_waits(room) == [("west", moving, reason)]
    assert read(cluster, "west", metrics.KEYED_WAITING) == moving
    assert read(cluster, "west", metrics.KEYED_WAITING_AGE) == pytest.approx(1, abs=0.2)

    key = next(iter(cluster.systems["west"]._keyed.names["Room"].host.slots))
    report = (await cluster.survey("gateway", "Room", key))["key"]
    assert (report["host"]["node"], list_waits(report)) == ("west", [("west", 1, reason)])
    assert [(row["node"], row["is_moving"]) for row in report["actors"]] == [("east", True)]


@in_cluster
async def test_the_counts_of_a_silent_host_are_unknown(cluster):
    await cluster.host("east", "west")
    hosts = await cluster.locate_all()
    cluster.sim.pause("west")
    key = next(key for key in KEYS if hosts[key] == "west")
    report = await cluster.survey("voter", "Room", key)
    cluster.sim.resume("west")
    assert [host["actors"] is None for host in report["names"][0]["hosts"]] == [False, True]
    assert [member["node"] for member in report["silent"]] == ["west"]
    assert report["key"]["host"]["node"] == "west"


@in_cluster
async def test_a_message_from_an_admin_waits_for_a_host(cluster):
    request = Deliver("/keyed/Room/a", '{"type": "locate"}', True, 30)
    asking = asyncio.ensure_future(admin_of(cluster.systems["voter"]).ask(request, 60))
    await asyncio.sleep(3)
    await cluster.host("east")
    assert await asking == Asked("east")


@in_cluster
async def test_a_host_that_kills_its_actors_logs_why_once(cluster, keyed_log):
    await cluster.host("east")
    await cluster.locate_all()
    cluster.sim.network.partition({"east"}, {"voter", "gateway", "west"})
    await asyncio.sleep(30)
    (warning,) = [text for text in keyed_log.messages if "kills" in text]
    assert f"east kills its {len(KEYS)} keyed actors, because it has not reached most" in warning


@in_cluster
async def test_a_fenced_host_reports_its_missing_lease_and_remembers_the_fence(cluster):
    async def describe_east():
        (host,) = (await cluster.survey("east"))["names"][0]["hosts"]
        assert read(cluster, "east", metrics.KEYED_NO_LEASE) == (not host["has_lease"])
        return host["has_lease"], read(cluster, "east", metrics.KEYED_FENCES), host["fence"]

    await cluster.host("east")
    await cluster.locate_all()
    assert await describe_east() == (True, 0, None)

    cluster.sim.network.partition({"east"}, {"voter", "gateway", "west"})
    await asyncio.sleep(30)
    has_lease, fence_count, fence = await describe_east()
    assert (has_lease, fence_count, fence["keys"]) == (False, 1, len(KEYS))
    assert "not reached most voters" in fence["reason"]
    assert 23 < fence["age_s"] < 27

    cluster.sim.network.heal()
    await asyncio.sleep(40)
    assert (await describe_east())[:2] == (True, 1)


@pytest.mark.parametrize("member", MEMBERS)
@in_cluster
async def test_keys_rank_by_their_present_messages_over_all_hosts(cluster, member, monkeypatch):
    monkeypatch.setattr(slot_walks, "_SLICE", 2)
    await cluster.host("east", "west")
    hosts = await cluster.locate_all()
    hot, once_hot = [key for key in KEYS if hosts[key] == "east"][:2]
    stuck = next(key for key in KEYS if hosts[key] == "west")
    for _ in range(500):
        cluster.ref(once_hot).tell(Room.say("hello"))
    for _ in range(6):
        cluster.ref(stuck).tell(Room.work(5))
    await asyncio.sleep(1)

    survey = asyncio.ensure_future(cluster.survey(member, "Room", busiest=3))
    while not survey.done():
        cluster.ref(hot).tell(Room.say("hello"))
        await asyncio.sleep(0.05)
    assert survey.result()["silent"] == []
    busiest = survey.result()["names"][0]["busiest"]
    assert [(row["key"], row["unread"]) for row in busiest] == [(hot, 0), (stuck, 5), (once_hot, 0)]
    assert [row["rate"] for row in busiest] == [pytest.approx(20, abs=3), 0, 0]
    assert busiest[2]["handled"] == 501
