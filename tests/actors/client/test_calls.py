"""A client's calls behave like a member's, and nothing in the cluster depends on a client."""

import asyncio

import pytest

from holon_actors import (
    ActorStopped,
    AskTimeout,
    ClusterClient,
    CodecError,
    ConfigError,
    InvalidAddress,
    NodeUnreachable,
    blocking,
)
from holon_actors.actors import metrics
from holon_actors.actors.admin import GetKeyed
from holon_actors.actors.admin.install import admin_of
from holon_actors.testing import Constant, LinkProfile
from tests.actors.client.kit import KEYS, in_cluster
from tests.actors.client.log import Log, Rejected
from tests.support.soak import runs

pytestmark = pytest.mark.slow


async def measure(sim, call):
    """Return the reply or the error of a call, and its seconds."""
    started_at = sim.time()
    (outcome,) = await asyncio.gather(call, return_exceptions=True)
    return outcome, round(sim.time() - started_at, 1)


@in_cluster
async def test_all_kinds_of_calls_reach_a_key_in_order(cluster):
    log = cluster.keys.ref(Log, "ada")
    log.tell(Log.add("told"))
    await log.send(Log.add("sent"))
    assert await log.ask(Log.add("asked")) == 3
    assert await cluster.keys.ref("Log", "ada").ask(Log.read()) == ["told", "sent", "asked"]
    assert [number async for number in log.stream(Log.count_to(200))] == list(range(200))


@in_cluster
async def test_errors_arrive_as_they_do_for_a_member(cluster):
    log = cluster.keys.ref(Log, "ada")
    with pytest.raises(Rejected) as raised:
        await log.ask(Log.reject())
    assert raised.value.args == ("no", 7)
    with pytest.raises(CodecError):
        await log.ask(Log.add(object()))
    log.tell(Log.add(object()))
    assert await log.ask(Log.read()) == []
    assert [letter.reason for letter in cluster.dead_letters] == ["codec"]


@in_cluster
async def test_a_caller_that_leaves_cancels_its_handler(cluster):
    log = cluster.keys.ref(Log, "ada")
    for call in (log.ask(Log.wait(), 1), asyncio.wait_for(log.ask(Log.wait(), 60), 1)):
        with pytest.raises(TimeoutError):
            await call
    assert await log.ask(Log.count_cancelled()) == 2


@in_cluster
async def test_a_reference_passes_in_both_directions(cluster):
    ada, bob = cluster.keys.ref(Log, "ada"), cluster.keys.ref(Log, "bob")
    returned = await ada.ask(Log.find("bob"))
    assert (returned, hash(returned)) == (bob, hash(bob))
    assert await returned.ask(Log.add(ada)) == 1
    assert await bob.ask(Log.read()) == [ada]


@pytest.mark.parametrize(
    ("seeds", "name", "reason"),
    [
        ("sim://voter", "Lgo", "no member has called cluster.host for 'Lgo'"),
        ("sim://nowhere,sim://elsewhere", "Log", "no seed has replied: .*nowhere"),
    ],
)
@in_cluster
async def test_a_timeout_without_a_host_takes_5_seconds_and_says_why(cluster, seeds, name, reason):
    ref = cluster.add_client("script", seeds).ref(name, "ada")
    error, seconds = await measure(cluster.sim, ref.ask(Log.read()))
    assert seconds == 5
    with pytest.raises(AskTimeout, match=reason):
        raise error


@in_cluster
async def test_a_client_that_loses_its_network_names_hosts_and_seeds(cluster):
    await cluster.locate_all()
    cluster.sim.network.isolate("web")
    await asyncio.sleep(10)
    with pytest.raises(AskTimeout, match=r"a host cannot be used: .*; no seed has replied"):
        await cluster.keys.ref(Log, "ada").ask(Log.read())


@in_cluster
async def test_a_dead_seed_is_skipped(cluster):
    for number in range(4):
        keys = cluster.add_client(f"script{number}", ["sim://nowhere", "sim://east"])
        assert set(await cluster.locate_all(keys, timeout=1)) == {"east", "west"}


@in_cluster
async def test_a_tell_without_a_host_causes_a_warning_and_at_the_end_a_dead_letter(cluster):
    cluster.keys.ref("Lgo", "ada").tell(Log.add(1))
    await asyncio.sleep(30)
    await cluster.keys.close(timeout="2s")
    waiting, lost = (text for text in cluster.warnings if "have no host" in text)
    assert "'Lgo'; messages waiting: 1" in waiting
    assert "messages lost: 1" in lost
    assert [letter.message for letter in cluster.dead_letters] == [Log.add(1)]


@pytest.mark.parametrize("is_direct", [True, False], ids=["its key", "a key behind its key"])
@in_cluster
async def test_only_the_default_timeout_outlasts_a_takeover(cluster, is_direct):
    lost_key, kept_key = await cluster.find_key_on("west"), await cluster.find_key_on("east")
    cluster.sim.network.isolate("west")
    await asyncio.sleep(2)
    ref = cluster.keys.ref(Log, lost_key if is_direct else kept_key)
    message = Log.locate() if is_direct else Log.locate_other(lost_key)
    (host, seconds), (error, exact_seconds) = await asyncio.gather(
        measure(cluster.sim, ref.ask(message)), measure(cluster.sim, ref.ask(Log.locate(), 2))
    )
    assert (host, type(error), exact_seconds) == ("east", AskTimeout, 2)
    assert seconds > 5


@in_cluster
async def test_a_crash_fails_open_asks_reports_unconfirmed_tells_and_lets_later_ones_wait(cluster):
    log = cluster.keys.ref(Log, await cluster.find_key_on("west"))
    log.tell(Log.add("confirmed"))
    asking = asyncio.create_task(log.ask(Log.wait(), 60))
    await asyncio.sleep(1)
    cluster.sim.network.isolate("west")
    log.tell(Log.add("unconfirmed"))
    with pytest.raises(NodeUnreachable):
        await asking
    log.tell(Log.add("later"))
    assert await log.ask(Log.read()) == ["later"]
    assert [letter.message for letter in cluster.dead_letters] == [Log.add("unconfirmed")]


@in_cluster
async def test_large_messages_that_a_move_returns_arrive_whole(cluster):
    await cluster.locate_all()
    for host in ("east", "west"):
        cluster.sim.network.set_link("web", host, LinkProfile(delay=Constant(0.4)))
    refs = [cluster.keys.ref(Log, key) for key in KEYS]
    await cluster.add_host("north")
    for ref in refs:
        ref.tell(Log.add(ref.path.encode() * 20_000))
    for ref in refs:
        assert await ref.ask(Log.read(), 60) == [ref.path.encode() * 20_000]
    assert "north" in await cluster.locate_all()


@in_cluster
async def test_an_ask_takes_one_hop_and_unused_links_are_closed(cluster):
    log = cluster.keys.ref(Log, "ada")
    host = await log.ask(Log.locate())
    assert cluster.list_peers("web") == sorted([host, "voter"])
    cluster.sim.network.set_links(LinkProfile(delay=Constant(0.1)))
    await asyncio.sleep(10)
    assert cluster.list_peers("web") == [host]
    assert await measure(cluster.sim, log.ask(Log.locate())) == (host, 0.2)
    await asyncio.sleep(65)
    assert cluster.list_peers("web") == []
    assert await log.ask(Log.locate()) == host
    assert cluster.warnings == []


@in_cluster
async def test_clients_that_block_freeze_or_vanish_delay_no_move_and_cause_no_warning(cluster):
    sim = cluster.sim
    clients = {f"web{n}": cluster.add_client(f"web{n}") for n in range(runs(1000, quick=9))}
    await asyncio.gather(*map(cluster.locate_all, clients.values()))
    woken = []
    for number, name in enumerate(clients):
        stop = (sim.busy, sim.pause, sim.crash)[number % 3]
        stop(name)
        if stop != sim.crash:
            woken.append(name)
    await cluster.add_host("north")
    await asyncio.sleep(1)
    assert set(await cluster.locate_all(timeout=0.5)) == {"east", "west", "north"}
    await asyncio.sleep(2)
    _, seconds = await measure(sim, sim.node("east").shutdown(drain=True))
    assert seconds <= 1
    await asyncio.sleep(70)
    assert [text for text in cluster.warnings if not text.startswith("web")] == []
    assert not any(member.name in clients for member in sim.node("voter").cluster.members)

    first_asks = [asyncio.create_task(cluster.locate_all(clients[name])) for name in woken]
    await asyncio.sleep(0.001)
    for name in woken:
        sim.resume(name)
    for hosts in await asyncio.gather(*first_asks):
        assert set(hosts) == {"west", "north"}
    await asyncio.sleep(2)
    assert [text for text in cluster.warnings if not text.startswith("web")] == []


@in_cluster
async def test_a_client_leaves_a_blocked_host_that_is_declared_down(cluster):
    log = cluster.keys.ref(Log, await cluster.find_key_on("west"))
    cluster.sim.busy("west")
    await asyncio.sleep(3)
    asking = asyncio.create_task(log.ask(Log.locate(), 120))
    cluster.sim.node("voter").cluster.down("west")
    error, seconds = await measure(cluster.sim, asking)
    assert "its keys have been taken over" in str(error)
    assert seconds < 15
    assert await log.ask(Log.locate()) == "east"


@in_cluster
async def test_a_host_that_blocks_again_and_again_serves_a_new_client(cluster):
    sim = cluster.sim
    key = await cluster.find_key_on("west")
    sim.busy("west")
    asking = asyncio.create_task(cluster.add_client("script").ref(Log, key).ask(Log.locate(), 30))
    while not asking.done():
        await asyncio.sleep(2)
        sim.resume("west")
        await asyncio.sleep(1e-6)
        sim.busy("west")
    assert await asking == "west"


@in_cluster
async def test_a_host_counts_its_clients_and_gives_their_links_no_series(cluster):
    async def count_clients():
        readings = metrics.read_system(cluster.sim.node("east"))
        (name,) = (await admin_of(cluster.sim.node("voter")).ask(GetKeyed()))["names"]
        assert name["hosts"][0]["clients"] == readings.value(metrics.KEYED_CLIENTS, "Log")
        assert "web" not in repr(vars(readings))
        return name["hosts"][0]["clients"]

    assert await count_clients() == 0
    await cluster.locate_all()
    await cluster.locate_all(cluster.add_client("script", "sim://east"))
    assert await count_clients() == 2
    await cluster.keys.close()
    cluster.sim.crash("script")
    await asyncio.sleep(10)
    assert await count_clients() == 0


@in_cluster
async def test_close_delivers_the_tells_and_rejects_later_ones_until_the_next_block(cluster):
    log = cluster.keys.ref(Log, "ada")
    log.tell(Log.add(1))
    await cluster.keys.close()
    assert cluster.list_peers("web") == []
    with pytest.raises(ActorStopped):
        log.tell(Log.add(2))
    with pytest.raises(ActorStopped):
        await log.ask(Log.read())
    async with cluster.keys:
        assert await log.ask(Log.read()) == [1]


@in_cluster
async def test_the_shutdown_of_a_given_system_delivers_the_tells(cluster):
    cluster.keys.ref(Log, "ada").tell(Log.add(1))
    await cluster.sim.node("web").shutdown()
    assert await cluster.add_client("script").ref(Log, "ada").ask(Log.read()) == [1]


@in_cluster
async def test_a_given_system_must_be_no_member_and_have_no_other_client(cluster):
    for name in ("east", "web"):
        with pytest.raises(ConfigError, match="without bind= and without another client"):
            ClusterClient("sim://voter", system=cluster.sim.node(name))


@pytest.mark.parametrize("make_client", [ClusterClient, blocking.ClusterClient])
@pytest.mark.parametrize(
    ("seeds", "options", "error", "text"),
    [
        (" , ", {}, ConfigError, "the list of seeds is empty"),
        (None, {}, ConfigError, "either seeds, or store="),
        ("tcp://127.0.0.1:1", {"store": "bank.db"}, ConfigError, "either seeds, or store="),
        (None, {"store": ":memory:"}, ConfigError, "only its own host"),
        ([("localhost", 1)], {}, ConfigError, "expected endpoints"),
        ("localhost:1", {}, InvalidAddress, "localhost:1"),
        ("tcp://127.0.0.1:0", {}, InvalidAddress, "port 0"),
        ("tcp://127.0.0.1:1", {"bind": "tcp://127.0.0.1:0"}, ConfigError, "does not listen"),
        ("tcp://127.0.0.1:1", {"heartbeat": 0}, ConfigError, "heartbeat"),
        ("tcp://127.0.0.1:1", {"timeout": 1}, TypeError, "timeout"),
    ],
)
def test_a_wrong_argument_raises_at_once(make_client, seeds, options, error, text):
    with pytest.raises(error, match=text):
        make_client(seeds, **options)
