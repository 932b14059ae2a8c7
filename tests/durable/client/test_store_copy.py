"""`holon store copy`, on real stores."""

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from holon_actors import blocking, flow, flows
from holon_actors.durable import ConfigError, Schedule
from holon_actors.durable.admin import StoreCopy, store_copy
from holon_actors.persistence.rows import keys
from holon_actors.storage._store_threads import ThreadedStore
from holon_actors.storage.addresses import store_at
from holon_actors.storage.store import ABSENT, Range, StoreFailure, Write
from tests.cli.conftest import environment, holon
from tests.durable.bank import Account, Deposit
from tests.stored.kit import Account as StoredAccount
from tests.support.ports import free_ports

__all__ = ["environment", "holon"]

pytestmark = pytest.mark.system

ran = []


@flow
async def reserve(cents: int) -> int:
    ran.append(cents)
    return cents


@flow(durable=True)
async def order(cents: int) -> int:
    return await reserve(cents) + await flows.wait_for_event("tip", int)


def on_store(address, work, **options):
    store = store_at(address, **options)
    try:
        return asyncio.run(work(store))
    finally:
        store.close()


def rows_in(address):
    everything = [Range(b"", b"\xff")]
    return on_store(address, lambda store: store.read(everything), is_copy_target=True).rows[0]


def fill(address, sizes=(10,) * 20):
    writes = [Write(b"T%03d" % at, ABSENT, 2**62 + at, os.urandom(n)) for at, n in enumerate(sizes)]
    on_store(address, lambda store: store.commit(writes))
    return address


def during(monkeypatch, phase, action):
    """Await `action(copy)` before a phase of the copy."""
    original = getattr(StoreCopy, phase)

    async def disturbed(copy, *arguments):
        await action(copy)
        return await original(copy, *arguments)

    monkeypatch.setattr(StoreCopy, phase, disturbed)


def test_a_copy_is_refused_while_a_host_runs_and_then_has_an_id_of_its_own(holon):
    with blocking.ActorSystem("till") as system:
        system.cluster.host(StoredAccount, store="old.db")
        system.cluster.ref(StoredAccount, "ada").ask(StoredAccount.add(5), timeout=30)
        refused = holon("store", "copy", "old.db", "new.db")
    assert (refused.code, "the running host 'till' of Account" in refused.err) == (2, True)
    assert holon("store", "copy", "old.db", "new.db").code == 0
    assert [row.key for row in set(rows_in("new.db")) - set(rows_in("old.db"))] == [b"vi"]


def test_jobs_entities_and_schedules_continue_on_a_copy_and_on_its_copy(holon, store_url):
    ran.clear()
    with blocking.DurableEngine("first.db", [order], entities=[Account]) as engine:
        engine.submit(order, 5, id="o", key="ada", tags=["t"])
        engine.ref(Account, "ada").ask(Deposit(7))
        engine.put_schedule(Schedule("reserve", every="50ms", input=1))
        while engine.describe("o").info.status != "waiting":
            pass
    before = [row for row in rows_in("first.db") if row.key != keys.HOSTS_CHANGED]
    ended = holon("store", "copy", "first.db", store_url, "--json")
    assert json.loads(ended.out)["rows"] == len(before)
    back = holon("store", "copy", store_url, "last.db")
    assert back.out.startswith(f"copied and verified {len(before)} rows")
    for address in (store_url, "last.db"):
        assert {row.key for row in set(rows_in(address)) ^ set(before)} == {keys.STORE_ID}
    if "@" in store_url:
        assert store_url.partition("@")[0] not in ended.out + back.out
    with blocking.DurableEngine(store_url, [order, reserve], entities=[Account]) as engine:
        engine.send_event("o", "tip", 2)
        assert engine.job("o").result() == 7
        assert engine.ref(Account, "ada").ask(Deposit(1)) == 8
        while (last := engine.schedules()[0].last_job) is None:
            pass
        assert engine.job(last).result() == 1
    assert ran.count(5) == 1


def test_a_page_has_few_bytes_however_large_the_values_are(holon, store_url, monkeypatch):
    fill(store_url, [0, 10, 3_000, 3_000, 10, 9_000, *[100] * 20])
    monkeypatch.setattr(store_copy, "_PAGE_BYTES", 4_000)
    monkeypatch.setattr(store_copy, "_PAGE_ROWS", 8)
    read, pages = ThreadedStore.read, []

    async def measured(store, ranges):
        snapshot = await read(store, ranges)
        pages.append([len(row.value) for row in snapshot.rows[0]])
        return snapshot

    monkeypatch.setattr(ThreadedStore, "read", measured)
    assert holon("store", "copy", store_url, "new.db").code == 0
    assert all(page == [9_000] or (sum(page) <= 4_000 and len(page) <= 8) for page in pages)
    assert rows_in("new.db") == rows_in(store_url)


def test_stores_that_cannot_be_copied_get_one_error_and_stay_as_they_are(holon, store_url):
    def rejected(*addresses):
        ended = holon("store", "copy", *addresses)
        assert (ended.code, ended.out, ended.err.count("error:")) == (2, "", 1)
        return ended.err

    assert "there is no store" in rejected(store_url, "new.db")
    before = rows_in(fill(store_url))
    alias = f"{store_url}?application_name=other"
    if "@" not in store_url:
        os.link(store_url, alias := "alias.db")
    assert "the same store" in rejected(store_url, alias)
    fill("full.db", [1])
    assert "is not empty" in rejected("full.db", store_url)
    assert "is not empty" in rejected("full.db", store_url, "--restart")
    assert "TARGET: no other process" in rejected(store_url, ":memory:")
    assert rows_in(store_url) == before
    with blocking.DurableEngine(store_url, [order]):
        assert f"(process {os.getpid()}): stop it" in rejected(store_url, "new.db")
    assert not Path("new.db").exists()


def test_a_target_on_which_a_worker_has_only_started_counts_as_empty(holon):
    with blocking.DurableEngine("new.db", [order]):
        pass
    assert holon("store", "copy", fill("old.db"), "new.db").code == 0
    assert rows_in("new.db") == rows_in("old.db")


@pytest.mark.parametrize(
    ("words", "code"),
    [
        ("copy old.db postgresql://ada:hunter2@127.0.0.1:{port}/shop --timeout 1ms", 4),
        ("copy postgresql://127.0.0.1:{port}/shop?password=hunter2 new.db --timeout 1ms", 4),
        ("copy old.db postgres:/ada:hunter2@127.0.0.1:{port}/shop", 2),
        ("copy old.db new.db postgresql://ada:hunter2@127.0.0.1:{port}/shop", 2),
        ("postgresql://ada:hunter2@127.0.0.1:{port}/shop new.db", 2),
    ],
)
def test_no_error_has_a_password(holon, words, code):
    pytest.importorskip("psycopg")
    fill("old.db")
    ended = holon("store", *words.format(port=free_ports(1)[0]).split(), "--debug")
    assert (ended.code, "hunter2" in ended.out + ended.err) == (code, False)


@pytest.mark.parametrize("side", ["_source", "_target"])
def test_a_write_is_noticed_even_after_the_rows_were_compared(holon, store_url, monkeypatch, side):
    verify = StoreCopy._verify

    async def verify_and_write(copy, total):
        is_equal = await verify(copy, total)
        await getattr(copy, side).commit([Write(b"T000", 2**62, 17, b"new")])
        return is_equal

    monkeypatch.setattr(StoreCopy, "_verify", verify_and_write)
    ended = holon("store", "copy", fill(store_url), "new.db")
    assert ended.code == 1
    assert ("was written during" if side == "_source" else "differs from") in ended.err
    assert "is an incomplete copy" in holon("jobs", "--store", "new.db").err


def test_a_value_that_differs_is_noticed(holon, monkeypatch):
    damage = Write(b"T003", 2**62 + 3, 2**62 + 3, b"other")
    during(monkeypatch, "_verify", lambda copy: copy._target.commit([damage]))
    assert "differs from the source" in holon("store", "copy", fill("old.db"), "new.db").err


def test_a_commit_without_a_response_is_repeated(holon, monkeypatch):
    fill("old.db")
    commit, failures = ThreadedStore.commit, [StoreFailure("no response")]

    async def failing_once(store, writes):
        applied = await commit(store, writes)
        if failures:
            raise failures.pop()
        return applied

    monkeypatch.setattr(ThreadedStore, "commit", failing_once)
    assert holon("store", "copy", "old.db", "new.db").code == 0
    assert rows_in("new.db") == rows_in("old.db")


@pytest.mark.matrix
@pytest.mark.parametrize("signal", ["SIGINT", "SIGKILL"])
def test_an_interrupted_copy_is_no_store_until_it_is_restarted(
    holon, store_url, environment, signal
):
    program = f"""
import asyncio, signal
from holon_actors.cli.main import main
from holon_actors.durable.admin import StoreCopy
async def interrupt(*_):
    signal.raise_signal(signal.{signal})
    await asyncio.Event().wait()
StoreCopy._verify = interrupt
main()
"""
    command = [sys.executable, "-c", program, "store", "copy", fill("old.db"), store_url]
    ended = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    if signal == "SIGINT":
        assert (ended.returncode, "again with --restart" in ended.stderr) == (130, True)
    with pytest.raises(ConfigError, match=r"incomplete copy.*--restart"):
        blocking.DurableEngine(store_url, [order])
    assert "incomplete copy" in holon("store", "copy", store_url, "third.db").err
    assert "replace it with --restart" in holon("store", "copy", "old.db", store_url).err
    assert holon("store", "copy", fill("other.db", [5]), store_url, "--restart").code == 0
    assert rows_in(store_url) == rows_in("other.db")
    assert holon("jobs", "--store", store_url).code == 0
