"""The commands for durable jobs, on a real SQLite store."""

import asyncio
import json
import signal
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import psutil
import pytest

from holon_actors import load_flow
from holon_actors.cli.options.durable import hide_store
from holon_actors.cli.servers.durable_file import load_durable
from holon_actors.durable import JobPaused
from holon_actors.durable.admin import job_checks
from holon_actors.testing import check_replay
from tests.support.waiting import until

SHOP = """
from dataclasses import dataclass
from pathlib import Path
from holon_actors import flow, flows
from holon_actors.durable import Schedule

@dataclass
class Receipt:
    cents: int

@flow
async def reserve(cents: int) -> int:
    if cents == 13 and not Path("fixed").exists():
        raise ValueError("out of stock")
    return cents

@flow(durable=True, version="1")
async def order(cents: int) -> Receipt:
    await reserve(cents)
    if cents > 100:
        cents = await flows.wait_for_event("price", int)
    return Receipt(cents)

@flow
def lines(count: int):
    yield count

yearly = Schedule(order, cron="0 0 1 1 *", input=1, name="yearly")
_private = Schedule(order, every="1s", input=1, name="private")
"""
STORE = ("--store", "jobs.db")


@pytest.fixture
def shop(write, holon):
    """Returns a function that runs the jobs of the file until none is queued or running."""
    write("shop.py", SHOP)

    async def work():
        async with load_durable("shop.py").engine(store="jobs.db") as engine:
            while {job.status for job in await engine.jobs()} & {"queued", "running"}:  # noqa: ASYNC110
                await asyncio.sleep(0.005)

    return lambda: asyncio.run(work())


def data(ended):
    assert ended.code == 0, ended.err
    return json.loads(ended.out)


def readiness(url):
    try:
        with urlopen(f"{url}/readyz") as page:
            return page.read().decode()
    except HTTPError as error:
        with error:
            return error.read().decode()


@pytest.mark.system
def test_jobs_are_submitted_listed_shown_and_get_events(holon, shop):
    odd = "[bold]\x1b[2J"
    assert holon("submit", "shop.py:order", "--input", 5, "--id", odd, *STORE).code == 0
    by_name = holon("submit", "order", "--input", 500, "--id", "big", "--caller", "ada", *STORE)
    assert by_name.out == "big\n"
    assert "'order' is not registered on any running engine" in by_name.err
    holon("submit", "order", "--input", 5, "--id", "late", "--delay", "1d", *STORE)
    assert holon("jobs", "cancel", "late", *STORE).out == "cancelled late\n"
    for value in ('"free"', "300"):
        assert holon("jobs", "send", "big", "price", "--input", value, *STORE).code == 0
    shop()
    listed = holon("jobs", *STORE).out
    assert "[bold]\\x1b[2J" in listed
    done = data(holon("jobs", "--status", "done", "--flow", "order", "--json", *STORE))
    assert [job["id"] for job in done] == ["big", odd]
    shown = data(holon("jobs", "show", "big", "--json", *STORE))
    assert shown["result"] == data(holon("jobs", "result", "big", *STORE)) == {"cents": 300}
    assert shown["caller"] == "ada"
    assert [step["name"] for step in shown["steps"]] == ["reserve", "price"]
    assert "invalid event 'price'" in holon("jobs", "show", "big", *STORE).out
    assert holon("jobs", "send", "big", "price", *STORE).code == 1
    assert holon("jobs", "show", "other", *STORE).code == 3
    assert holon("submit", "order", "--input", 6, "--id", "big", *STORE).code == 2
    assert [each["name"] for each in data(holon("jobs", "schedules", "--json", *STORE))] == [
        "yearly"
    ]


@pytest.mark.system
def test_a_job_is_terminated_without_a_worker_unless_it_has_finished(holon, shop):
    for job, cents in [("waiting", 500), ("done", 5)]:
        holon("submit", "order", "--input", cents, "--id", job, *STORE)
    shop()
    assert holon("jobs", "terminate", "waiting", *STORE).out == "terminated waiting\n"
    again = data(holon("jobs", "terminate", "waiting", "--json", *STORE))
    assert again == {"terminated": "waiting", "status": "cancelled"}
    finished = holon("jobs", "terminate", "done", *STORE)
    assert (finished.code, "has already finished: done" in finished.err) == (1, True)
    assert holon("jobs", "terminate", "other", *STORE).code == 3


@pytest.mark.system
def test_the_failed_jobs_of_a_flow_are_resumed(holon, shop, write):
    for job in "ab":
        holon("submit", "order", "--input", 13, "--id", job, *STORE)
    shop()
    failed = holon("jobs", "result", "a", *STORE)
    assert (failed.code, "ValueError: out of stock" in failed.err) == (1, True)
    write("fixed", "")
    assert data(holon("jobs", "resume", "--flow", "order", "--json", *STORE))["resumed"] == [
        "a",
        "b",
    ]
    shop()
    assert data(holon("jobs", "result", "b", *STORE)) == {"cents": 13}
    assert holon("jobs", "resume", "a", *STORE).code == 2


@pytest.mark.system
def test_check_lists_the_jobs_that_new_code_would_stop(holon, shop, write, monkeypatch):
    monkeypatch.setattr(job_checks, "_PAGE", 2)
    for job in "abc":
        holon("submit", "order", "--input", 500, "--id", job, *STORE)
    shop()
    assert (
        holon("jobs", "check", "shop.py", *STORE).out == "checked 3 unfinished jobs: no problems\n"
    )
    holon("submit", "gone", "--id", "d", *STORE)
    before = holon("jobs", "--json", *STORE).out
    write("renamed.py", SHOP.replace("reserve", "hold").replace('"1"', '"2"'))
    ended = holon("jobs", "check", "renamed.py", "--json", *STORE)
    reasons = {each["id"]: each["reason"] for each in json.loads(ended.out)["problems"]}
    assert (ended.code, reasons) == (
        1,
        dict.fromkeys("abc", "flow-changed") | {"d": "flow-missing"},
    )
    old = SHOP.replace("def order", "def old").replace("durable=True", 'durable=True, name="order"')
    new = '@flow(durable=True, version="2")\nasync def order(cents: int): ...\n'
    write("both.py", old.partition("yearly")[0] + new)
    assert "1 would not continue" in holon("jobs", "check", "both.py", *STORE).out
    assert holon("jobs", "--json", *STORE).out == before


def test_check_knows_the_flows_that_a_worker_only_imports(holon, shop, write):
    holon("submit", "order", "--input", 500, *STORE)
    write("importer.py", "from shop import order\n")
    ended = holon("jobs", "check", "importer.py", *STORE)
    assert ended.code == 0, ended


@pytest.mark.system
def test_export_saves_a_job_for_check_replay(holon, shop, write):
    holon("submit", "order", "--input", 500, "--id", "a", *STORE)
    assert holon("jobs", "export", "a", "a.json", *STORE).out == "exported a (queued) to a.json\n"
    shop()
    ended = holon("jobs", "export", "a", "a.json", "--json", *STORE)
    assert data(ended) == {"exported": "a", "status": "waiting", "path": "a.json"}

    check_replay("a.json", [load_flow("shop.py:order")])
    write("renamed.py", SHOP.replace("reserve", "hold"))
    with pytest.raises(JobPaused, match=r"a\.json.*'reserve'"):
        check_replay("a.json", [load_flow("renamed.py:order")])


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [("a", 2, "the file to write"), ("a .", 2, "it is a directory"), ("b b.json", 3, "'b'")],
)
def test_export_names_what_is_wrong_with_its_arguments(holon, shop, words, code, message):
    holon("submit", "order", "--input", 500, "--id", "a", *STORE)
    ended = holon("jobs", "export", *words.split(), *STORE)
    assert (ended.code, ended.out) == (code, "")
    assert message in ended.err


@pytest.mark.parametrize(
    "words",
    [
        "jobs export a a.json",
        *("jobs", "jobs show a", "jobs cancel a", "jobs send a b", "jobs resume a"),
        "jobs terminate a",
        *("jobs schedules", "jobs check shop.py", "submit shop.py:order --input [1]"),
    ],
)
def test_only_a_valid_submission_creates_a_store(holon, shop, tmp_path, words):
    assert holon(*words.split(), *STORE).code == 2
    assert not list(tmp_path.glob("jobs.db*"))


@pytest.mark.parametrize(
    ("words", "text"),
    [
        ("jobs --store a --on tcp://127.0.0.1:1", "--store and --on are mutually exclusive"),
        ("worker shop.py --store a --join tcp://127.0.0.1:1", "mutually exclusive"),
        ("worker shop.py --store a --max-tasks 1 --reload", "--max-tasks does not work with"),
        ("worker shop.py --join tcp://127.0.0.1:1 --lease 1s", "--lease requires --store"),
        ("worker shop.py:lines --store a", "generator"),
        ("submit order --store a --each", "--each is for a coordinator"),
        ("submit order --store :memory:", "no other process"),
        ("submit shop.py:order --on tcp://127.0.0.1:1 --delay 1s", "--delay requires --store"),
        ("jobs logs a --store a", "is for a coordinator"),
        ("jobs schedules --on tcp://127.0.0.1:1", "requires --store"),
        ("jobs cancel a --store a --force", "--force is an option of"),
        ("jobs resume a --flow b --store a", "either a job ID or filters"),
    ],
)
def test_an_option_without_a_meaning_is_rejected(holon, shop, words, text):
    ended = holon(*words.split())
    assert (ended.code, text in ended.err) == (2, True), ended.err


def test_a_coordinator_on_the_command_line_overrides_a_store_in_the_environment(holon, monkeypatch):
    monkeypatch.setenv("HOLON_STORE", "jobs.db")
    assert "no store at" in holon("jobs").err
    assert "requires --store" in holon("jobs", "schedules", "--on", "tcp://127.0.0.1:1").err


def test_a_child_process_gets_the_store_in_its_environment(monkeypatch):
    monkeypatch.setenv("HOLON_STORE_FILE", "other")
    for given in (["--store", "secret"], ["--store=secret"]):
        arguments, environment = hide_store(["serve", *given, "shop.py"])
        assert (arguments, environment["HOLON_STORE"]) == (["serve", "shop.py"], "secret")
        assert "HOLON_STORE_FILE" not in environment


def test_inspect_shows_the_public_schedules(holon, shop):
    assert holon("inspect", "shop.py").out.endswith("\nschedule yearly: order, 0 0 1 1 * (UTC)\n")


@pytest.mark.system
def test_an_unreachable_store_is_named_without_its_password(holon):
    ended = holon("jobs", "--store", "postgresql://me:hunter2@127.0.0.1:1/db", "--timeout", "0.3s")
    assert (ended.code, "127.0.0.1:1" in ended.err, "hunter2" in ended.err) == (4, True, False)


@pytest.mark.system
def test_a_worker_runs_jobs_until_sigterm(
    holon, real_holon, shop, start_holon, environment, tmp_path_factory
):
    environment["XDG_RUNTIME_DIR"] = str(tmp_path_factory.mktemp("run"))
    options = ("--health", 0, "--json", "--bind", "tcp://127.0.0.1:0", "--lease", "1m")
    worker = start_holon("worker", "shop.py", *STORE, *options)
    said = json.loads(worker.stdout.readline())
    assert (said["flows"], said["schedules"]) == (["order", "reserve"], ["yearly"])
    assert data(holon("submit", "order", "--input", 7, "--wait", *STORE)) == {"cents": 7}
    assert real_holon("ls", said["address"]).code == 0
    with urlopen(f"{said['health']}/readyz"), urlopen(f"{said['health']}/metrics") as page:
        assert 'flow="order"' in page.read().decode()
    worker.send_signal(signal.SIGTERM)
    assert worker.wait() == 0


@pytest.mark.full
@pytest.mark.system
def test_the_processes_of_a_server_run_jobs_hide_the_store_and_report_its_outage(
    holon, shop, start_holon
):
    options = ("--http", 0, "--health", 0, "--processes", 1, "--json")
    served = SHOP.replace("@flow\nasync", "@flow(http=False)\nasync")
    Path("shop.py").write_text(served.replace("durable=True", "durable=True, http=True"))
    server = start_holon("serve", "shop.py", *options, *STORE)
    said = json.loads(server.stdout.readline())
    assert "jobs.db" not in psutil.Process(said["pids"][0]).cmdline()
    request = Request(f"{said['http']}/order", b"7", {"Content-Type": "application/json"})
    with urlopen(request) as response:
        assert response.status == 202
        job = json.load(response)["id"]
    assert data(holon("jobs", "result", job, *STORE)) == {"cents": 7}
    assert data(holon("jobs", "schedules", "--json", *STORE))[0]["active"]

    Path("jobs.db").rename("away.db")
    Path("jobs.db").mkdir()
    asyncio.run(until(lambda: "the store is unavailable" in readiness(said["health"])))
    Path("jobs.db").rmdir()
    Path("away.db").rename("jobs.db")
    server.send_signal(signal.SIGTERM)
    assert server.wait() == 0
