"""`export` saves a job to a file, and `check_replay` replays that on other code."""

# ruff: noqa: ASYNC110  # the files are small

import asyncio
import errno
import json
import os
import shutil
import threading
import time
from contextlib import suppress
from dataclasses import fields
from datetime import date
from decimal import Decimal
from pathlib import Path

import numpy as np
import pytest
from pydantic import SecretStr

from holon_actors import blocking, flow, flows
from holon_actors.durable import DurableEngine, JobNotFound, JobPaused
from holon_actors.durable.client import load_history, saved_histories
from holon_actors.errors import ConfigError
from holon_actors.flows import FlowInputError
from holon_actors.persistence.rows import Head, keys
from holon_actors.storage.memory_store import MemoryStore
from holon_actors.testing import Simulation, TestEngine, check_replay
from tests.durable import saved_shop as shop
from tests.durable.kit import durable
from tests.durable.saved_shop import Order, charge, order, release, render, reserve
from tests.durable.simulation import jobs, stopping
from tests.support.soak import runs

SAVED = Path(__file__).with_name("saved_histories") / "format_1"
DONE = SAVED / "done.json"
LAMP = Order("lámpa", Decimal("19.90"), date(2027, 1, 4))
SOFA = Order("sofa", Decimal(900), date(2027, 1, 4))


@flow
async def audit(given: Order) -> None:
    shop.ran.append("audit")


@flow(durable=True, name="order")
async def audited_order(given: Order) -> str:
    await audit(given)
    return await order(given)


async def until_waiting(engine, job_id):
    while [step.name for step in (await engine.describe(job_id)).steps][-1:] != ["approved"]:
        await asyncio.sleep(0.005)


async def save_orders(store, directory):
    """Write the files of `saved_histories/`."""
    async with DurableEngine(store, [order]) as engine:
        await engine.submit(order, LAMP, id="queued", delay="1d")
        for name in ("waiting", "done", "failed", "cancelled"):
            await engine.submit(order, SOFA if name == "failed" else LAMP, id=name, key=name)
            await until_waiting(engine, name)
        await engine.send_event("done", "approved", True)
        await engine.send_event("failed", "approved", True)
        await engine.cancel("cancelled")
        finished = [engine.job(name) for name in ("done", "failed", "cancelled")]
        await asyncio.gather(*finished, return_exceptions=True)
        for name in ("queued", "waiting", "done", "failed", "cancelled"):
            await DurableEngine(store).export(name, directory / f"{name}.json")
        await engine.export(
            (await engine.describe("done")).steps[-1].child, directory / "ship.json"
        )


def saved(file, job, value=None):
    """Run a job until it has finished or paused, and return its file's JSON."""
    with TestEngine([job]) as engine:
        submitted = engine.submit(job.meta.name, value)
        with suppress(JobPaused, FlowInputError):
            submitted.result()
        engine.export(submitted.id, file)
    return json.loads(file.read_bytes(), parse_constant=pytest.fail)


@pytest.fixture
def file(tmp_path):
    return tmp_path / "job.json"


# --- replaying ---


@pytest.mark.system
async def test_jobs_of_every_status_replay_without_their_store_or_any_step(store_url, tmp_path):
    await save_orders(store_url, tmp_path)
    shop.ran.clear()

    check_replay(tmp_path, [order])

    assert shop.ran == []
    for name in ("queued", "done", "failed", "cancelled"):
        assert json.loads((tmp_path / f"{name}.json").read_text())["job"]["status"] == name
    with pytest.raises(JobPaused):
        check_replay(tmp_path, [audited_order, shop.ship])


def test_the_files_of_format_1_still_replay_and_leave_no_thread():
    before = set(threading.enumerate())
    check_replay(str(SAVED), [order])
    assert set(threading.enumerate()) <= before


def test_a_change_raises_an_error_that_names_the_file_the_step_and_the_other_files():
    shop.ran.clear()
    with pytest.raises(JobPaused, match=r"cancelled\.json', step 'reserve' has run") as raised:
        check_replay(SAVED, [audited_order, shop.ship])

    error = raised.value
    assert (error.id, error.reason, error.step) == ("cancelled", "flow-changed", "reserve")
    assert "done.json" in error.__notes__[0]
    assert error.__notes__[-1] == "4 of 6 saved histories do not replay"
    assert shop.ran == []


@pytest.mark.parametrize("name", ["cancelled", "failed"])
def test_a_change_of_the_cleanup_is_found(name):
    @flow(durable=True, name="order")
    async def changed(given: Order) -> None:
        try:
            invoice = await render((await reserve(given)).item)
            await flows.sleep(0.001)
            await flows.wait_for_event("approved", bool)
            await charge(given.price, invoice)
        finally:
            await audit(given)
            await release(given)

    with pytest.raises(JobPaused, match="step 'release' has run"):
        check_replay(SAVED / f"{name}.json", [changed])


def test_a_job_replays_on_its_own_version_if_that_is_given():
    check_replay(DONE, [order, audited_order])


def test_a_new_pure_step_runs():
    seen = []

    @flow(pure=True)
    async def normalize(given: Order) -> Order:
        seen.append(given)
        return given

    check_replay(DONE, {"order": normalize | order})
    assert seen == [LAMP]


def test_a_paused_job_raises_until_its_code_is_corrected(file):
    async def wrong(_):
        await render("a")
        await asyncio.to_thread(print)

    async def corrected(_):
        await render("a")
        await flows.sleep(1)

    assert saved(file, durable(wrong))["job"]["status"] == "paused"
    with pytest.raises(JobPaused, match="not-a-step"):
        check_replay(file, [durable(wrong)])
    check_replay(file, [durable(corrected)])


def test_a_job_that_has_failed_for_its_input_replays(file):
    assert FlowInputError.__name__ in saved(file, order, "no order")["job"]["error"]
    check_replay(file, [order])


def test_an_input_that_is_no_longer_valid_is_found(file):
    async def before(value: str): ...
    async def after(value: int): ...

    saved(file, durable(before), "text")
    with pytest.raises(JobPaused, match="its input is not valid"):
        check_replay(file, [durable(after)])


@pytest.mark.slow
def test_long_retries_loops_submits_and_output_replay(file):
    attempts = []

    @flow
    async def flaky(value: int) -> int:
        attempts.append(value)
        if len(attempts) < 40:
            raise ConnectionError
        return value

    @flow
    async def double(value: int) -> int:
        return value * 2

    async def job(value):
        flows.emit("started")
        await flows.retry(flaky, 50, delay=0.01)(value)
        await flows.submit("other", await flows.repeat(double, times=30)(value))
        flows.emit("finished")
        await render("a")

    assert saved(file, durable(job), 1)["job"]["status"] == "done"
    check_replay(file, [durable(job)])
    assert len(attempts) == 40


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "scenario"),
    [(jobs, "random_jobs"), (stopping, "random_stops")],
    ids=["jobs", "stops"],
)
def test_random_jobs_under_faults_replay_from_any_moment(module, scenario, file, monkeypatch):
    clusters = []
    children = {}  # engines run some of them without having them registered

    def recorded_child(flow, child=flows.child):
        children[flow.meta.name] = flow
        return child(flow)

    class Recorded(module.Cluster):
        def __init__(self, sim, referee, registered, **options):
            super().__init__(sim, referee, registered, **options)
            clusters.append((self, registered))

    async def export_all():
        last = {}
        while True:
            await asyncio.sleep(0.3)
            cluster, _ = clusters[-1]
            for job_id, head in list(cluster.referee.heads.items())[:4]:
                if last.get(job_id) != (state := (head.status, head.steps_done, head.stopping)):
                    last[job_id] = state
                    connection = cluster.client._jobs.connection
                    exported.append(await saved_histories.read_history(connection, job_id))
            if cluster.referee.heads and not cluster.referee.unfinished:
                return

    async def with_exports(sim):
        exporter = asyncio.create_task(export_all())
        await getattr(module, scenario)(sim)
        exporter.cancel()
        with suppress(asyncio.CancelledError):
            await exporter

    monkeypatch.setattr(module, "Cluster", Recorded)
    monkeypatch.setattr(flows, "child", recorded_child)
    checked = 0
    for seed in range(runs(10, quick=3)):
        exported = []
        Simulation(seed=seed).run(with_exports)
        for each in exported:  # a simulation has no real files
            file.write_text("".join(saved_histories.history_text(each)), "utf-8")
            child = children.get(each.head.flow)
            check_replay(file, clusters[-1][1] if child is None else [child])
            checked += 1
    assert checked


# --- the file ---


def test_a_reader_sees_the_input_the_steps_and_the_outcome(tmp_path):
    asyncio.run(save_orders(MemoryStore(time.time), tmp_path))

    text = (tmp_path / "done.json").read_text("utf-8")
    done, failed = json.loads(text), json.loads((tmp_path / "failed.json").read_bytes())
    assert done["format"] == "holon.history/1"
    assert done["input"]["value"] == {"item": "lámpa", "price": "19.90", "due": "2027-01-04"}
    assert [step["kind"] for step in done["steps"]][2:] == ["sleep", "event", "step", "child"]
    assert done["steps"][-1]["child"].startswith("done/ship/")
    assert '"result": "lámpa is shipped"' in text
    assert failed["outcome"]["error"] == "Declined: 900 is over the limit"


@pytest.mark.parametrize(
    "value",
    [
        np.arange(300_000, dtype="f4").reshape(3, -1),
        bytes(range(256)) * 20_000,
        [float("nan"), -0.0, float("inf"), 2**70, (1, {2}), {1: None}],
        7**9_000,
        "\x1b[2J \u202e \U000e0001 \r\n",
        "long " * 5_000,
    ],
    ids=["array", "5 MB", "not JSON", "integer", "control characters", "long"],
)
def test_a_replay_gets_exactly_the_saved_value(file, value):
    received = []

    @flow
    async def produce(_):
        return value

    async def job(_):
        received.append(await produce(None))
        await render("a")

    assert len(json.dumps(saved(file, durable(job))["steps"][0]["result"])) < 2_100
    check_replay(file, [durable(job)])

    np.testing.assert_equal(received[-1], value)
    assert len(received) == 2
    assert type(received[-1]) is type(value)
    assert file.read_text("utf-8").replace("\n", "").isprintable()


async def test_all_fields_of_the_rows_survive_even_those_of_a_later_version(file):
    store = MemoryStore(time.time)
    client = DurableEngine(store)
    await client.submit("job", id="a/../b\n" + "c" * 400, tags=["t"])
    (row,) = (row for key, row in store.table.rows.items() if key[0:1] + key[-1:] == b"jh")
    size = int.from_bytes(row.value[1:3], "big")  # of a list of MessagePack
    longer = row.value[:1] + (size + 1).to_bytes(2, "big") + row.value[3:] + b"\x07"
    store.table.rows[row.key] = row._replace(value=longer)

    await client.export(Head.of(row.value).id, file)

    assert load_history(file).rows[row.key] == longer
    assert load_history(file).head == Head.of(row.value)
    assert size > sum(spec.init for spec in fields(Head))


async def test_a_secret_that_was_submitted_by_name_is_not_shown(file):
    @flow
    async def log_in(password: SecretStr) -> None: ...

    async with DurableEngine(":memory:", [log_in]) as engine:
        await engine.submit("log_in", "hunter2", id="a", delay="1d")
        await engine.export("a", file)

    assert "hunter2" not in file.read_text()
    assert "they are in 'stored'" in file.read_text()


async def test_a_job_that_replaces_its_large_results_meanwhile_is_saved_at_one_moment(file):
    class Slow(MemoryStore):
        async def read(self, ranges, counted=()):
            if asyncio.current_task() is exporter:  # the job advances before each of its reads
                await asyncio.wait_for(advance(), 60)
            return await super().read(ranges, counted)

    async def advance():
        wanted = len(seen) + 2
        while len(seen) < wanted:
            allowed.release()
            await asyncio.sleep(0.001)

    @flow
    async def grow(text: str) -> str:
        await allowed.acquire()
        seen.append(text)
        return text + "x"

    exporter, allowed, seen = None, asyncio.Semaphore(0), []
    job = flow(flows.repeat(grow | grow | grow, times=10_000), name="job")
    engine = DurableEngine(Slow(time.time), [job])
    async with engine:
        await engine.submit(job, "x" * 1_000, id="a")
        exporter = asyncio.create_task(engine.export("a", file))
        await exporter
        await engine.terminate("a")

    assert any(key.startswith(keys.results("a")) for key in load_history(file).rows)
    check_replay(file, [job])


def test_the_blocking_export_replaces_a_file_through_its_link_with_a_private_one(file, tmp_path):
    file.write_text("old")
    file.chmod(0o644)
    link = tmp_path / "link"
    link.symlink_to(file)
    with blocking.DurableEngine(":memory:", [shop.ship]) as engine:
        engine.execute(shop.ship, "lamp", id="a")
        assert engine.export("a", link) is None

    assert file.stat().st_mode & 0o777 == 0o600
    assert sorted(tmp_path.iterdir()) == [file, link]
    check_replay(link, shop.ship)


async def test_a_full_disk_or_an_unknown_job_leaves_the_old_file(file, tmp_path, monkeypatch):
    def until_full(_):
        yield "{"
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    file.write_text("old")
    client = DurableEngine(":memory:")
    await client.submit("job", id="a")
    monkeypatch.setattr(saved_histories, "history_text", until_full)

    with pytest.raises(ConfigError, match=r"job\.json': no space left"):
        await client.export("a", file)
    with pytest.raises(JobNotFound):
        await client.export("b", file)
    assert [each.read_text() for each in tmp_path.iterdir()] == ["old"]


@pytest.mark.parametrize(
    ("path", "message"),
    [
        (".", "it is a directory"),
        ("new/", "it is a directory"),
        ("new/job.json", "there is no directory"),
        ("pipe", "not a regular file"),
        ("jobs.db", "it is the store"),
        ("./jobs.db-wal", "it is the store"),
        ("x" * 300, "file name too long"),
        ("", "a path"),
        ("a\0", "a path"),
        (None, "a path"),
    ],
    ids=lambda each: repr(each)[:20],
)
async def test_export_rejects_a_path_that_it_cannot_use(path, message, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    os.mkfifo("pipe")
    async with DurableEngine("jobs.db") as client:
        await client.submit("job", id="a")
        before = sorted(tmp_path.iterdir())
        with pytest.raises(ConfigError, match=message):
            await client.export("a", path)
        assert sorted(tmp_path.iterdir()) == before


# --- files as people save them ---


def reordered(text):
    document = json.loads(text)
    document["steps"].reverse()
    return json.dumps(document, sort_keys=True, separators=(",", ":"))


@pytest.mark.parametrize(
    "encoding", ["utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "cp1252"]
)
@pytest.mark.parametrize("change", [reordered, lambda text: text.replace("\n", "\r\n")])
def test_any_spelling_of_a_file_has_the_same_history(file, encoding, change):
    file.write_bytes(change(DONE.read_text("utf-8")).encode(encoding))
    assert load_history(file) == load_history(DONE)


def edited(change):
    document = json.loads(DONE.read_bytes())
    change(document)
    return json.dumps(document).encode()


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b" \n", "it is empty"),
        (DONE.read_bytes()[:900], "it is truncated"),
        (b"\x80\x04\x95 not text", "not valid JSON"),
        (b"[" * 100_000, "not valid JSON"),
        (b"[1]", "not written by `export`"),
        (b'{"events": []}', "not written by `export`"),
        (b'{"format": "holon.history/2"}', "it has format 2.*upgrade Holon"),
        (edited(lambda each: each.pop("input")), "a member is missing"),
        (edited(lambda each: each.update(steps=[1])), "a member is missing"),
        (edited(lambda each: each["job"].update(stored="?")), "a member is missing or damaged"),
        (edited(lambda each: each["job"].update(stored="kQk=")), "needs a newer Holon"),
        (edited(lambda each: each["steps"].pop()), "checksum is wrong"),
        (edited(lambda each: each["steps"][1].pop("large_result")), "checksum is wrong"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_an_unreadable_file_is_named_with_the_cause(file, content, message):
    file.write_bytes(content)
    with pytest.raises(ConfigError, match=rf"job\.json': .*{message}"):
        check_replay(file.parent, [order])


def test_a_missing_path_an_empty_directory_and_a_missing_flow_are_named(tmp_path):
    with pytest.raises(ConfigError, match=r"missing': no such file"):
        check_replay(tmp_path / "missing", [order])
    with pytest.raises(ConfigError, match=r"has no \*\.json file"):
        check_replay(tmp_path, [order])
    with pytest.raises(ConfigError, match=r"done\.json' needs the flow 'order'.*has 'ship'"):
        check_replay(DONE, [shop.ship])
    with pytest.raises(ConfigError, match=r"check_replay\(path=.*expected a path"):
        check_replay([order], DONE)


def test_only_the_visible_json_files_of_a_directory_are_read(tmp_path):
    shutil.copy(DONE, tmp_path / "DONE.JSON")
    (tmp_path / "README.md").write_text("Saved jobs")
    (tmp_path / "._done.json").write_bytes(b"\x00\x05")
    (tmp_path / "old.json").mkdir()
    check_replay(tmp_path, [order])
