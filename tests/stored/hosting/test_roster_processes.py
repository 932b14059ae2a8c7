"""Real hosts that find each other in their store."""

import asyncio
import json
import multiprocessing
import shutil
import sqlite3
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from holon_actors import (
    ActorSystem,
    AskTimeout,
    ClusterClient,
    ConfigError,
    blocking,
    handler,
    transact,
)
from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.keyed import own_socket
from holon_actors.actors.keyed.core.entries import Entry
from holon_actors.storage.addresses import store_at
from holon_actors.stored.shared.roster_rows import read_entries
from tests.stored.hosting import meter_host
from tests.stored.kit import Account, Meter
from tests.support.last_release import THIS_VERSION
from tests.support.short_paths import socket_directory
from tests.support.waiting import until

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(sys.platform == "win32", reason="socket files and signals as on POSIX"),
]

LOOPBACK = "tcp://127.0.0.1:0"
KEYS = [f"key-{number}" for number in range(24)]


class HostProcess:
    def __init__(self, process):
        self.process = process

    def add(self, key, cents, *payers):
        """Return the name of the key's host, and the key's total."""
        print(json.dumps([key, cents, *payers]), file=self.process.stdin, flush=True)
        return tuple(json.loads(self.process.stdout.readline()))

    def kill(self):
        self.process.kill()
        self.process.wait()


@pytest.fixture
def runtime(monkeypatch):
    with socket_directory() as directory:
        monkeypatch.setenv("XDG_RUNTIME_DIR", str(directory))
        yield Path(directory)


@pytest.fixture
def start(runtime):
    with ExitStack() as stack:

        def start(name, store, bind="", release=THIS_VERSION):
            command = release.command(meter_host.__name__, name, str(store), bind)
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
            process = subprocess.Popen(command, env=release.environment, **pipes)
            stack.enter_context(process)
            stack.callback(process.kill)
            return HostProcess(process)

        yield start


@pytest.fixture(params=["sqlite", pytest.param("postgres", marks=pytest.mark.services("postgres"))])
def store(request, tmp_path):
    if request.param == "sqlite":
        return str(tmp_path / "bank.db")
    return request.getfixturevalue("postgres_url")


def count_takeovers(system):
    (hosts,) = system._keyed.stores.values()
    return dict(hosts.roster.takeover_counts)


@pytest.mark.parametrize(
    ("bind", "trouble"), [("", "ended"), (LOOPBACK, "ended"), (LOOPBACK, "refusing")]
)
async def test_a_killed_host_is_known_by_its_lock_or_by_its_socket(
    start, store, runtime, bind, trouble
):
    first = start("first", store, bind)
    assert await asyncio.to_thread(first.add, "ada", 0) == ("first", 0)
    if trouble == "refusing":  # Another machine has no lock file of that host.
        (lock,) = runtime.rglob("*.lock")
        lock.unlink()
    async with ActorSystem("second") as second, ClusterClient(store=store) as client:
        second.cluster.host(Meter, store=store)
        for caller in (second.cluster, client):
            assert await caller.ref(Meter, "ada").ask(Meter.locate(), timeout=60) == "first"
        first.kill()
        for caller in (client, second.cluster):
            assert await caller.ref(Meter, "ada").ask(Meter.locate(), 60, id="after") == "second"
        assert count_takeovers(second) == {trouble: 1}
    assert not list(runtime.rglob("*.lock"))
    with closing(store_at(store)) as opened:
        assert await read_entries(opened) == []


@pytest.mark.skipif(sys.platform != "linux", reason="a host with bind needs the id of the boot")
async def test_only_the_very_file_that_a_host_has_locked_proves_its_end(
    start, tmp_path, runtime, monkeypatch
):
    host = start("first", tmp_path / "bank.db", LOOPBACK)
    await asyncio.to_thread(host.add, "ada", 0)
    with closing(store_at(tmp_path / "bank.db")) as opened:
        (entry,) = await read_entries(opened)
    assert not own_socket.has_ended(entry)

    sockets = [file.name for file in runtime.rglob("*.sock")]
    with monkeypatch.context() as clone:
        shutil.copytree(runtime / "holon", tmp_path / "holon", ignore=lambda *_: sockets)
        clone.setenv("XDG_RUNTIME_DIR", str(tmp_path))
        assert not own_socket.has_ended(entry)

    host.kill()
    assert own_socket.has_ended(entry)

    # An image of the whole disk keeps the file's number, and runs on another kernel.
    (tmp_path / "boot_id").write_text("another boot")
    monkeypatch.setattr(own_socket, "_BOOT_ID", tmp_path / "boot_id")
    assert not own_socket.has_ended(entry)


def test_a_lost_socket_file_costs_a_host_no_change(start, tmp_path, runtime):
    server = start("server", tmp_path / "bank.db")
    assert server.add("ada", 5) == ("server", 5)
    for file in runtime.rglob("*.entities*"):
        file.unlink()
    assert start("script", tmp_path / "bank.db").add("ada", 1) == ("server", 6)


def copy_file(store):
    copy = store.with_name("copy.db")
    with closing(sqlite3.connect(store)) as source:
        source.execute("VACUUM INTO ?", (str(copy),))
    return copy


async def test_a_copy_of_a_store_does_not_lead_to_the_hosts_of_the_original(start, tmp_path):
    original = start("original", tmp_path / "bank.db", LOOPBACK)
    await asyncio.to_thread(original.add, "ada", 0)
    copy = copy_file(tmp_path / "bank.db")
    async with ClusterClient(store=copy) as client:
        with pytest.raises(AskTimeout):
            await client.ref(Meter, "ada").ask(Meter.add(100), timeout=0.5)
        tester = start("tester", copy)
        assert await asyncio.to_thread(tester.add, "ada", 7) == ("tester", 7)
        assert await client.ref(Meter, "ada").ask(Meter.add(1), timeout=60) == 8
    assert await asyncio.to_thread(original.add, "ada", 0) == ("original", 0)


@pytest.mark.services("postgres")
async def test_a_copy_in_another_schema_does_not_lead_to_the_hosts_of_the_original(
    start, postgres_url
):
    psycopg = pytest.importorskip("psycopg")
    live, staging = (f"{postgres_url}?schema={schema}" for schema in ("live", "staging"))
    with psycopg.connect(postgres_url, autocommit=True) as database:
        database.execute("CREATE SCHEMA live; CREATE SCHEMA staging")
        original = start("original", live, LOOPBACK)
        await asyncio.to_thread(original.add, "ada", 0)
        with closing(store_at(staging)) as empty:
            await read_entries(empty)
        database.execute("INSERT INTO staging.holon_rows SELECT * FROM live.holon_rows")
    async with ClusterClient(store=staging) as client:
        with pytest.raises(AskTimeout):
            await client.ref(Meter, "ada").ask(Meter.add(100), timeout=0.5)
    assert await asyncio.to_thread(start("tester", staging).add, "ada", 7) == ("tester", 7)
    assert await asyncio.to_thread(original.add, "ada", 0) == ("original", 0)


async def test_a_host_takes_over_a_copy_that_it_has_mistaken_for_the_original(
    start, tmp_path, monkeypatch
):
    await asyncio.to_thread(start("original", tmp_path / "bank.db", LOOPBACK).add, "ada", 0)
    monkeypatch.setattr(Entry, "is_of_store", lambda *_: True)
    async with ActorSystem("tester") as tester, asyncio.timeout(60):
        copy = copy_file(tmp_path / "bank.db")
        # The lock holds up the registration, so that the host first calls the original.
        with closing(sqlite3.connect(copy)) as database:
            database.execute("PRAGMA journal_mode = WAL")
            database.execute("BEGIN IMMEDIATE")
            tester.cluster.host(Meter, store=copy)
            meter = tester.cluster.ref(Meter, "ada")
            assert await meter.ask(Meter.locate(), 60) == "original"
        await until(lambda: count_takeovers(tester) == {"copied": 1}, 50)
        assert await meter.ask(Meter.locate(), 60) == "tester"


@pytest.mark.parametrize("older", ["host", "client"])
async def test_a_client_and_a_host_of_two_releases_meet_in_their_store(
    start, store, previous_release, older
):
    releases = dict.fromkeys(("host", "client"), THIS_VERSION) | {older: previous_release}
    host = start("host", store, release=releases["host"])
    assert await asyncio.to_thread(host.add, "ada", 5) == ("host", 5)
    client = start("client", store, release=releases["client"])
    assert await asyncio.to_thread(client.add, "ada", 1) == ("host", 6)


async def test_a_transaction_includes_a_key_on_a_host_of_the_previous_release(
    start, tmp_path, previous_release
):
    store = tmp_path / "bank.db"
    await asyncio.to_thread(start("host", store, release=previous_release).add, "ada", 5)
    async with ActorSystem("new", ask_timeout=60) as system:
        system.cluster.host(Account, store=store)
        account, meter = system.cluster.ref(Account, "ada"), system.cluster.ref(Meter, "ada")
        await transact((account, Account.add(1)), (meter, Meter.add(1)))
        assert [await ref.ask(Account.add(0)) for ref in (account, meter)] == [1, 6]


@pytest.mark.parametrize("older", [{"a", "client"}, {"client"}], ids=["host", "client"])
async def test_the_crowds_of_two_releases_pay_one_key(start, tmp_path, previous_release, older):
    releases = dict.fromkeys(("a", "b", "client"), THIS_VERSION) | dict.fromkeys(
        older, previous_release
    )
    callers = [start(name, tmp_path / "bank.db", LOOPBACK, each) for name, each in releases.items()]

    def read_keys():
        return [callers[-1].add(key, 0) for key in KEYS]

    await until(lambda: {host for host, _ in read_keys()} == {"a", "b"})
    hot_keys = {host: key for key, (host, _) in zip(KEYS, read_keys(), strict=True)}.values()
    payers = [key for key in KEYS if key not in hot_keys]
    for hot_key in hot_keys:
        await asyncio.gather(
            *(asyncio.to_thread(each.add, hot_key, 1, *payers) for each in callers)
        )
    expected = [3 * len(payers) if key in hot_keys else -6 for key in KEYS]
    assert [total for _, total in read_keys()] == expected


def add_as_host(store, key):
    with blocking.ActorSystem(key) as system:
        system.cluster.host(Account, store=store)
        return system.cluster.ref(Account, key).ask(Account.add(5), timeout=60)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.usefixtures("runtime")
def test_the_fork_of_a_host_can_host_too(tmp_path):
    with blocking.ActorSystem("parent") as system:
        system.cluster.host(Account, store=tmp_path / "bank.db")
        system.cluster.ref(Account, "ada").ask(Account.add(1), timeout=60)
        with multiprocessing.get_context("fork").Pool(1) as pool:
            assert pool.apply(add_as_host, (tmp_path / "bank.db", "ada")) == 6


class EditedAccount(Account, name="Account"):
    pass


@pytest.mark.parametrize(
    ("first_bind", "second_bind", "cls", "file", "is_refused"),
    [
        (None, None, EditedAccount, "bank.db", True),
        (LOOPBACK, None, EditedAccount, "bank.db", True),
        (None, LOOPBACK, EditedAccount, "bank.db", False),
        (LOOPBACK, LOOPBACK, EditedAccount, "bank.db", False),
        (None, None, Account, "bank.db", False),
        (None, None, Meter, "bank.db", False),
        (None, None, EditedAccount, "other.db", False),
    ],
)
@pytest.mark.usefixtures("runtime")
async def test_a_host_refuses_to_leave_its_keys_to_another_class_of_its_process(
    tmp_path, first_bind, second_bind, cls, file, is_refused
):
    async with (
        ActorSystem("first", bind=first_bind) as first,
        ActorSystem("second", bind=second_bind) as second,
    ):
        first.cluster.host(Account, store=tmp_path / "bank.db")
        if is_refused:
            with pytest.raises(ConfigError, match=r"system 'first' .* shut that system down"):
                second.cluster.host(cls, store=str(tmp_path / file))
            await first.shutdown()
        second.cluster.host(cls, store=str(tmp_path / file))
        assert await second.cluster.ref(cls, "ada").ask(cls.add(1), timeout=60) == 1


def test_a_blocking_client_needs_only_the_store(start, tmp_path):
    with blocking.ClusterClient(store=tmp_path / "bank.db") as client:
        start("host", tmp_path / "bank.db")
        assert client.ref(Meter, "ada").ask(Meter.add(3), timeout=60) == 3


async def test_a_host_that_cannot_listen_serves_and_dials_the_others(tmp_path, runtime, start):
    store = tmp_path / "bank.db"
    async with ActorSystem("deaf") as deaf:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("holon_actors.actors.keyed.socket_file.socket_endpoint", fail_to_listen)
            deaf.cluster.host(Meter, store=store)
        assert await deaf.cluster.ref(Meter, "ada").ask(Meter.add(5), timeout=60) == 5
        assert await asyncio.to_thread(start("script", store).add, "ada", 1) == ("deaf", 6)


def fail_to_listen():
    raise PermissionError("a read-only file system")


def test_a_system_whose_loop_has_ended_holds_up_no_successor(tmp_path, runtime):
    async def add(system):
        system.cluster.host(Account, store=tmp_path / "bank.db")
        return await system.cluster.ref(Account, "ada").ask(Account.add(1), timeout=60)

    async def add_and_close():
        async with ActorSystem("second") as system:
            return await add(system), count_takeovers(system)

    abandoned = ActorSystem("first")
    with asyncio.Runner() as runner:
        runner.run(add(abandoned))
        assert asyncio.run(add_and_close()) == (2, {"refusing": 1})
        runner.run(abandoned.shutdown())


async def test_the_reference_of_a_child_does_not_bypass_the_lease(tmp_path, runtime):
    class Session(Actor):
        @handler
        def check(self) -> bool:
            return self.system._keyed.names["Room"].host.has_lease()

    class Room(Account):
        @handler
        def open(self) -> None:
            sessions.append(self.spawn(Session))

    sessions = []
    async with ActorSystem("host") as system:
        system.cluster.host(Room, store=tmp_path / "bank.db")
        await system.cluster.ref(Room, "lobby").ask(Room.open(), timeout=60)
        assert await sessions[0].ask(Session.check(), timeout=60)
        (hosts,) = system._keyed.stores.values()
        hosts.roster.lease.valid_until = 0.0
        system._keyed.follow_store_leases()
        assert await sessions[0].ask(Session.check(), timeout=60)
