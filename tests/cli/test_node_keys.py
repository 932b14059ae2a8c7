"""A `holon node` with keyed actors: its readiness, its entities, and `holon ask`."""

import asyncio
import json
from dataclasses import dataclass

import pytest
from holon_transports.keys import write_key_pair

from holon_actors import DurableEngine, Entity, blocking
from tests.deploy.probing import running, wait_for_readiness
from tests.support.ports import free_ports
from tests.support.waiting import until

pytestmark = pytest.mark.system

APP = """
from holon_actors import Actor, handler
from tests.cli.test_node_keys import Purse

class Game(Actor):
    def __init__(self, key):
        self.key = key
        self.score = 0

    async def started(self):
        yield
        await Purse.ref(self.key).ask(self.score)

    @handler
    async def win(self, points: int) -> int:
        self.score += points
        return await Purse.ref(self.key).ask(1)

def setup(system):
    system.cluster.host(Game)
"""
ECHO = """
from holon_actors import Actor

class Echo(Actor):
    def __init__(self, key):
        pass

    def receive(self, message, sender):
        return message

def setup(system):
    system.cluster.host(Echo)
"""
STORED = """
from dataclasses import dataclass
from pathlib import Path
from holon_actors import StoredActor

@dataclass
class Count:
    total: int = 0

class Tally(StoredActor[Count]):
    def receive(self, amount, sender):
        self.state.total += amount
        return self.state.total

class Apart(Tally):
    pass

def setup(system):
    system.cluster.host(Tally)
    system.cluster.host(Apart, store=Path(__file__).with_name("apart.db"))
"""
CLOSING = """
from dataclasses import dataclass
from pathlib import Path
from holon_actors import Actor, StoredActor, flow, needs, resource
import asyncio

def note(event):
    with Path(__file__).with_name("events").open("a") as file:
        file.write(f"{event}\\n")

@resource
async def bank():
    yield "bank"
    note("resource")

@dataclass
class Count:
    total: int = 0

class Till(StoredActor[Count]):
    def __init__(self, key, bank=needs(bank)):
        pass

    def receive(self, event, sender):
        note(event)

    async def stopped(self):
        note("stored")

class Clerk(Actor):
    def __init__(self, key):
        pass

    def receive(self, message, sender):
        pass

    async def stopped(self):
        await Till.ref("main").ask("plain")

@flow
async def close_up(_: None = None) -> None:
    await Till.ref("main").ask("began")
    while not Path(__file__).with_name("draining").exists():
        await asyncio.sleep(0.01)
    await Till.ref("main").ask("step")

async def setup(system):
    system.cluster.host(Clerk)
    system.cluster.ref(Clerk, "ada").tell("start")
    yield
    note("setup")

holon_entities = [Till]
"""
FLOW = """
from holon_actors import flow

shout = flow(str.upper)
"""


@dataclass
class Coins:
    count: int = 0


class Purse(Entity[Coins]):
    def receive(self, coins: int, sender) -> int:
        self.state.count += coins
        return self.state.count


@pytest.fixture
def run_node(write, tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))  # Killed systems leave their sockets there.

    def run(source, *args, **options):
        file = tmp_path / write("app.py", source)
        return running("node", str(file), f"--setup={file}:setup", *args, **options)

    return run


def wait_for(node, words):
    asyncio.run(wait_for_readiness(node.said["health"], words))


def test_a_non_voter_with_only_keys_is_ready_once_it_has_a_lease(run_node):
    (port,) = free_ports(1)
    options = (f"--join=tcp://127.0.0.1:{port}", "--heartbeat=0.5s")
    with run_node(ECHO, "--port=0", "--non-voter", *options) as host:
        wait_for(host, "keyed actors: this node is not a member of a cluster")
        with running("node", f"--port={port}", *options) as voter:
            assert (voter.said["node"], voter.said["flows"]) == ("voter", [])
            wait_for(host, "ok")
        wait_for(host, "keyed actors: ")


@pytest.mark.matrix
@pytest.mark.parametrize(
    ("source", "role"), [(ECHO + FLOW, ["--non-voter"]), (ECHO, [])], ids=["flows", "voter"]
)
def test_a_node_with_flows_and_a_voter_are_ready_without_a_lease(run_node, source, role):
    (port,) = free_ports(1)
    options = (f"--join=tcp://127.0.0.1:{port}", "--heartbeat=0.5s")
    with run_node(source, "--port=0", *role, *options) as node:
        wait_for(node, "ok")


def test_hosts_of_stored_actors_need_neither_seeds_nor_ports(run_node, tmp_path):
    store = tmp_path / "counts.db"
    with (
        blocking.ClusterClient(store=store, ask_timeout=60) as keys,
        run_node(STORED, f"--store={store}") as survivor,
    ):
        tallies = [keys.ref("Tally", str(number)) for number in range(20)]
        with run_node(STORED, f"--store={store}") as killed:
            wait_for(survivor, "ok")
            wait_for(killed, "ok")
            assert {tally.ask(1) for tally in tallies} == {1}
        assert {tally.ask(1, id="second") for tally in tallies} == {2}


def test_a_host_is_not_ready_while_it_cannot_reach_the_other_host_of_its_store(run_node, tmp_path):
    store = f"--store={tmp_path / 'counts.db'}"
    keys = tmp_path / "keys"
    write_key_pair(keys, "app")
    with run_node(
        STORED, store, f"--security={keys}/app.key_secret", f"--authorized={keys}"
    ) as old:
        wait_for(old, "ok")
        with run_node(STORED, store) as keyless:
            wait_for(keyless, "cannot reach another host of its store")
            wait_for(old, "ok")


@pytest.mark.parametrize(
    ("option", "error"),
    [
        ("--setup=app.py:setup", "--setup needs FILE"),
        ("--non-voter", "--non-voter needs FILE"),
        ("--store=jobs.db", "--store needs FILE"),
        ("--lease=5s", "--lease needs FILE"),
    ],
)
def test_a_node_without_a_file_rejects_the_options_of_a_host(holon, option, error):
    ended = holon("node", "--join=tcp://127.0.0.1:1", option)
    assert (ended.code, error in ended.err) == (2, True), ended.err


def test_a_node_without_a_file_rejects_a_store_in_its_configuration(holon, write):
    configuration = write("holon.toml", '[node]\nstore = "jobs.db"\n')
    ended = holon("node", "--join=tcp://127.0.0.1:1", "--config", configuration)
    assert (ended.code, "--store needs FILE" in ended.err) == (2, True), ended.err


def test_a_node_needs_a_file_or_seeds(holon):
    ended = holon("node", "--port=0")
    assert (ended.code, "specify FILE, or --join" in ended.err) == (2, True), ended.err


def test_a_stored_actor_uses_the_store_of_its_node_unless_it_has_its_own(run_node, holon, tmp_path):
    stores = {"Tally": tmp_path / "node.db", "Apart": tmp_path / "apart.db"}
    with run_node(STORED, "--port=0", f"--store={stores['Tally']}") as node:
        for name, store in stores.items():
            asked = holon("ask", node.said["address"], f"/keyed/{name}/ada", "5", "--timeout", 60)
            assert asked.code == 0, asked.err
            shown = holon("entities", "show", name, "ada", f"--store={store}", "--json")
            assert json.loads(shown.out)["state"] == {"total": 5}


def test_a_keyed_actor_reaches_the_entities_of_its_node_also_in_its_last_hook(
    run_node, holon, tmp_path
):
    async def read_purse():
        async with DurableEngine(store, entities=[Purse]) as engine:
            return await engine.ref(Purse, "ada").ask(0)

    store = str(tmp_path / "store.db")
    with run_node(APP, "--port=0", f"--store={store}") as node:
        win = json.dumps({"type": "win", "points": 40})
        asked = holon("ask", node.said["address"], "/keyed/Game/ada", win, "--timeout", 60)
        assert asked.out.strip() == "1", asked.err
        assert node.end()[0] == 0
    assert asyncio.run(read_purse()) == 41


@pytest.mark.parametrize("has_setup", [True, False])
def test_a_node_ends_its_steps_then_plain_keys_then_stored_ones_then_resources(
    holon, write, tmp_path, has_setup
):
    file = tmp_path / write("app.py", CLOSING)
    store, events = tmp_path / "store.db", tmp_path / "events"
    setup = [f"--setup={file}:setup"] if has_setup else []
    with running("node", str(file), "--port=0", f"--store={store}", *setup) as node:
        assert node.said["entities"] == ["Till"]
        assert node.said.get("keyed") == (["Clerk"] if has_setup else None)
        assert holon("submit", "close_up", "--input=null", f"--store={store}").code == 0
        asyncio.run(until(events.exists))
        node.process.terminate()
        wait_for(node, "drain")
        (tmp_path / "draining").touch()
        assert node.process.wait(60) == 0
    expected = ["began", "step", "plain", "stored", "setup", "resource"]
    if not has_setup:
        expected = ["began", "step", "stored", "resource"]
    assert events.read_text().split() == expected


@pytest.mark.full
def test_holon_ask_waits_for_a_new_cluster_unless_it_has_a_timeout(run_node, holon):
    (port,) = free_ports(1)
    options = (f"--join=tcp://127.0.0.1:{port}", "--heartbeat=2s")
    with (
        running("node", f"--port={port}", *options) as voter,
        run_node(ECHO, "--port=0", "--non-voter", *options),
    ):
        ask = ("ask", voter.said["address"], "/keyed/Echo/ada", "42")
        assert "within 0.1 s" in holon(*ask, "--timeout", "0.1s").err
        assert holon(*ask).out.strip() == "42"


@pytest.mark.full
def test_a_voter_without_a_file_serves_a_host_of_the_last_release(
    run_node, holon, previous_release
):
    (port,) = free_ports(1)
    seed = f"--join=tcp://127.0.0.1:{port}"
    with (
        running("node", f"--port={port}", seed) as voter,
        run_node(ECHO, "--port=0", "--non-voter", seed, version=previous_release),
    ):
        asked = holon("ask", voter.said["address"], "/keyed/Echo/ada", "42", "--timeout", 60)
        assert asked.out.strip() == "42", asked.err


def test_holon_ask_reaches_a_key_on_the_last_release(run_node, holon, previous_release):
    with run_node(ECHO, "--port=0", version=previous_release) as node:
        assert holon("ask", node.said["address"], "/keyed/Echo/ada", "42").out.strip() == "42"
