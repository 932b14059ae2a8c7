"""The commands for keys, tags, selections, progress and output, on real stores."""

import asyncio
import json
import os
import pty
import signal
import sys
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from holon_actors.cli.output.pipes import until_stdout_closes, write_stdout
from holon_actors.cli.servers.durable_file import load_durable
from tests.cli.conftest import START
from tests.cli.test_store import data

ODD = "[bold]<b>\x1b[2J\x1b]0;x\x07\x9b1m\u202e\r\n"
CONTROLS = ("\x1b[2J", "\x1b]", "\x07", "\x9b", "\u202e")
APP = f"""
from pathlib import Path
from pydantic import SecretStr
from holon_actors import flow, flows

@flow
async def talk(what: str) -> str:
    flows.set_progress({{"done": 1, "total": 4, "message": {ODD!r}}})
    flows.emit({ODD!r})
    flows.emit({{"what": what}})
    if what in ("fail", "undo") and not Path("fixed").exists():
        raise ValueError("broken")
    return what

@flow
async def undo() -> None: ...

@flow(durable=True)
async def task(what: str = "ok") -> str:
    try:
        await talk(what)
    except ValueError:
        if what == "undo":
            await undo()
        raise
    if what == "wait":
        await flows.wait_for_event("go")
        flows.emit("last")
    return what

@flow
async def login(password: SecretStr) -> None: ...
"""


class Store:
    """Runs commands and an engine on one store."""

    def __init__(self, holon, address):
        self.holon, self.address = holon, address

    def submit(self, job_id, what="ok", *words):
        ended = self.holon(
            "submit", "task", "--input", what, "--id", job_id, *words, "--store", self.address
        )
        assert ended.code == 0, ended.err
        return ended

    def jobs(self, *words):
        return self.holon("jobs", *words, "--store", self.address)

    def json(self, *words):
        return data(self.jobs(*words, "--json"))

    def statuses(self, *words):
        return {job["id"]: job["status"] for job in self.json(*words)}

    def work(self):
        """Run the jobs until none is running, or queued for a flow that is not suspended."""

        async def run():
            async with load_durable("app.py").engine(store=self.address) as engine:
                held = [("queued", flow) for flow in await engine.suspended()]
                while [  # noqa: ASYNC110
                    job
                    for job in await engine.jobs()
                    if job.status in ("queued", "running") and (job.status, job.flow) not in held
                ]:
                    await asyncio.sleep(0.005)

        asyncio.run(run())


@pytest.fixture
def store(holon, write):
    write("app.py", APP)
    return Store(holon, "jobs.db")


@pytest.mark.slow
def test_jobs_are_listed_and_counted_by_all_filters(store):
    store.submit("a", "ok", "--key", "ada", "--tag", "red", "--tag", "big")
    store.submit("b", "ok", "--key", "bob", "--tag", "red")
    store.submit("c")
    c, b, a = store.json()
    assert (a["key"], a["tags"], c["key"], c["tags"]) == ("ada", ["red", "big"], None, [])
    middle = datetime.fromtimestamp((a["accepted_at"] + b["accepted_at"]) / 2, UTC).isoformat()
    for filters, ids in [
        (["--tag", "red"], "ba"),
        (["--tag", "red", "--key", "bob"], "b"),
        (["--key", "ada", "--flow", "task", "--status", "queued"], "a"),
        (["--key", "ada", "--status", "done"], ""),
        (["--since", middle], "cb"),
        (["--until", middle], "a"),
        (["--since", "1h"], "cba"),
        (["--until", "1h"], ""),
    ]:
        assert [*store.statuses(*filters)] == [*ids]
        assert store.jobs("count", *filters).out == f"{len(ids)}\n"
    assert store.json("count") == {"count": 3}
    assert [*store.statuses("--limit", 2, "--flow", "task")] == ["c", "b"]


def test_if_queued_prints_the_id_of_the_queued_job(store, holon):
    def submit(what, how):
        words = ("--input", what, "--key", "ada", "--if-queued", how, "--store", store.address)
        return holon("submit", "app.py:task", *words).out.strip()

    first = submit("one", "skip")
    assert (submit("two", "skip"), store.json("show", first)["input"]) == (first, "one")
    assert (submit("three", "replace"), store.json("show", first)["input"]) == (first, "three")
    assert submit("four", "append") != first


@pytest.mark.system
def test_a_delay_is_a_duration_or_a_time_with_a_zone(store):
    tomorrow = (datetime.now(UTC) + timedelta(days=1)).replace(microsecond=0)
    store.submit("at", "ok", "--delay", f"{tomorrow + timedelta(hours=2):%FT%T}+02:00")
    store.submit("in", "ok", "--delay", "1d")
    store.submit("past", "ok", "--delay", "2020-01-01 00:00Z")

    async def wake_times():
        async with load_durable("app.py").engine(store=store.address) as engine:
            await engine.job("past")
            return [(await engine._jobs.find(each)).head.wake_at for each in ("at", "in")]

    at, after_a_day = asyncio.run(wake_times())
    assert at == pytest.approx(tomorrow.timestamp(), abs=0.01)
    assert after_a_day > at


@pytest.mark.system
def test_a_selection_is_resumed_cancelled_and_deleted_after_dry_runs(store, write):
    for job_id, what in {"a": "fail", "b": "undo", "c": "wait", "d": "ok"}.items():
        store.submit(job_id, what, "--tag", "red")
    store.submit("other", "fail")
    store.work()
    before = store.jobs("--json").out
    red = ("--tag", "red")
    assert store.jobs("cancel", *red, "--dry-run").out == "would cancel 1 job\n"
    assert store.json("delete", *red, "--dry-run") == {"count": 3, "dry_run": True, "skipped": 1}
    assert store.json("resume", *red, "--dry-run", "--force")["resumed"] == ["a", "b"]
    for verb, job_id in [("resume", "a"), ("cancel", "c"), ("delete", "d")]:
        assert store.jobs(verb, job_id, "--dry-run").out == f"would {verb} {job_id}\n"
        assert store.json(verb, job_id, "--dry-run")["count"] == 1
        assert store.jobs(verb, "nobody", "--dry-run").code == 3
    for verb, job_id, code in [("resume", "b", 2), ("cancel", "d", 1), ("delete", "c", 2)]:
        dry, real = store.jobs(verb, job_id, "--dry-run"), store.jobs(verb, job_id)
        assert (dry.code, dry.err) == (code, real.err)
    assert store.jobs("--json").out == before

    write("fixed", "")
    resumed = store.jobs("resume", *red, "--json")
    said = json.loads(resumed.out)
    assert (resumed.code, said["resumed"], said["refused"][0]["id"]) == (1, ["a"], "b")
    store.work()
    deleted = store.jobs("delete", *red)
    assert (deleted.out, "skipped 1 job" in deleted.err) == ("deleted 3 jobs\n", True)
    assert store.json("cancel", *red) == {"count": 1, "dry_run": False}
    assert store.jobs("cancel", *red).out == "cancelled 0 jobs\n"
    store.work()
    assert store.statuses() == {"other": "failed", "c": "cancelled"}
    assert store.jobs("delete", "c").out == "deleted c\n"
    assert store.jobs("show", "c").code == 3


@pytest.mark.system
def test_a_suspended_flow_is_shown_and_starts_no_job(store):
    store.submit("a")
    assert store.jobs("suspend", "task").out == "suspended task\n"
    assert store.json("suspend", "task") == {"suspended": "task", "changed": False}
    assert "'task' is suspended" in store.submit("b").err
    store.work()
    assert [(job["status"], job["suspended"]) for job in store.json()] == [("queued", True)] * 2
    assert store.jobs().err == "suspended flows: task\n"
    assert "task (suspended)" in store.jobs("show", "a").out
    assert "has no jobs" in store.jobs("suspend", "tsak").err
    assert store.json("suspended") == ["task", "tsak"]
    assert store.json("unsuspend", "task") == {"unsuspended": "task", "changed": True}
    assert store.jobs("unsuspend", "task").out == "task is not suspended\n"
    store.work()
    assert set(store.statuses().values()) == {"done"}


@pytest.mark.system
def test_the_input_of_a_flow_with_secrets_is_not_shown(store, holon):
    holon("submit", "login", "--input", "hunter2", "--id", "a", "--store", store.address)
    assert "no engine has this flow" in store.json("show", "a")["input"]
    shown = store.jobs("show", "a").out
    store.work()
    shown += store.jobs("show", "a").out + store.jobs("show", "a", "--json").out
    assert ("input" in shown, "hunter2" in shown) == (True, False)


@pytest.mark.system
def test_stream_prints_each_value_and_says_when_a_step_starts_again(store, write):
    store.submit("a", "fail")
    store.work()
    failed = store.jobs("stream", "a")
    assert [*map(json.loads, failed.out.splitlines())] == [ODD, {"what": "fail"}]
    assert (failed.code, failed.err) == (0, "job a has failed\n")
    write("fixed", "")
    store.jobs("resume", "a")
    store.work()
    assert store.jobs("stream", "a").err.count("starts again, with attempt 2") == 1
    rest = [*map(json.loads, store.jobs("stream", "a", "--after", 1, "--json").out.splitlines())]
    assert [(each["id"], each["attempt"]) for each in rest] == [(2, 1), (3, 2), (4, 2)]
    assert len({each["step"] for each in rest}) == 1
    assert store.jobs("stream", "a", "--after", 10**30).out == ""
    assert store.jobs("stream", "nobody").code == 3


@pytest.mark.services("postgres")
def test_the_commands_work_on_postgresql(holon, write, postgres):
    write("app.py", APP)
    test_jobs_are_listed_and_counted_by_all_filters(Store(holon, postgres.new_database()))
    for test in (
        test_a_selection_is_resumed_cancelled_and_deleted_after_dry_runs,
        test_stream_prints_each_value_and_says_when_a_step_starts_again,
    ):
        Path("fixed").unlink(missing_ok=True)
        test(Store(holon, postgres.new_database()), write)


@pytest.mark.system
def test_keys_tags_progress_and_output_stay_text(store):
    store.submit("a", json.dumps(ODD), "--key", ODD, "--tag", ODD)
    store.work()
    for words in (["--tag", ODD], ["show", "a"], ["stream", "a"], ["result", "a"]):
        for form in ([], ["--json"]):
            ended = store.jobs(*words, *form)
            assert "[bold]<b>" in ended.out
            assert not [each for each in (*CONTROLS, "\r") if each in ended.out + ended.err]
    (job,) = store.json("--key", ODD)
    assert (job["key"], job["tags"], job["progress"]["message"]) == (ODD, [ODD], ODD)
    assert "progress   1/4 [bold]" in store.jobs("show", "a").out


def test_a_narrow_terminal_gets_whole_ids_and_fewer_columns(store, monkeypatch):
    store.submit("a" * 32, "ok", "--key", "ada", "--tag", "customer:17")
    wide = store.jobs().out
    monkeypatch.setattr("holon_actors.cli.stored_jobs.terminal_width", lambda: 80)
    assert "priority" in wide
    row = store.jobs().out.splitlines()[-1]
    assert row.split() == ["a" * 32, "task", "ada", "customer:17", "queued"]
    assert store.jobs("suspend", "").code == 2


ON = "--on tcp://127.0.0.1:1"


@pytest.mark.parametrize(
    ("words", "text"),
    [
        *(
            (f"jobs {verb}", "either a job ID or filters")
            for verb in ("cancel", "resume", "delete")
        ),
        ("jobs delete --dry-run", "either a job ID or filters"),
        ("jobs delete a --tag red", "but not both"),
        ("jobs cancel a b", "either a job ID or filters"),
        ("jobs --status failed --status queued", "--status can be given only once"),
        ("jobs cancel --tag red --tag blue", "--tag can be given only once"),
        ("jobs cancel --status failed --status queued", "--status can be given only once"),
        ("jobs cancel --tag=", "--tag"),
        ("jobs cancel --key=", "--key"),
        ("jobs cancel --status asleep", "'asleep' is not one of"),
        ("jobs resume --status done", "paused or failed"),
        ("jobs cancel --until 2099-01-04T07:00", "has no time zone"),
        ("jobs cancel --since 2020-01-04", "has no time zone"),
        ("jobs cancel --since 2020-13-04T07:00Z", "is not a valid time"),
        ("jobs cancel --since 2027", "a duration with a unit"),
        ("jobs cancel --since yesterday", "a duration with a unit"),
        ("jobs cancel --since 9999999d", "too long ago"),
        ("jobs cancel --since 1h --until 2h", "--since is later than --until"),
        ("jobs terminate --tag red", "--tag is an option of `holon jobs`, `count`"),
        ("jobs terminate a --dry-run", "--dry-run is an option of"),
        ("jobs stream a --after -1", "--after"),
        ("jobs show a --after 1", "--after is an option of `holon jobs stream ID`"),
        ("jobs suspend", "the name of a flow"),
        ("submit task --delay 2099-01-04T07:00", "has no time zone"),
        ("submit task --if-queued skip", "requires --key"),
        ("submit task --if-queued replace --key k --id b", "takes no --id"),
        ("submit task --key=", "--key"),
        pytest.param(f"submit task --tag {'x' * 129}", "1 to 128", id="long tag"),
        pytest.param(
            "submit task" + "".join(f" --tag {n}" for n in range(17)), "at most 16", id="17 tags"
        ),
        *(
            (f"{words} {ON}", "requires --store")
            for words in (
                *("jobs --key k", "jobs --tag t", "jobs --since 1h", "jobs --until 1h"),
                *("jobs count", "jobs delete a", "jobs stream a", "jobs suspended"),
                *("jobs suspend task", "jobs unsuspend task"),
                *("jobs cancel --flow task", "jobs cancel a --dry-run"),
                *("submit app.py:task --key k", "submit app.py:task --tag t"),
                "submit app.py:task --if-queued skip",
            )
        ),
    ],
)
def test_bad_input_gets_one_error_and_changes_nothing(store, holon, words, text):
    store.submit("a", "ok", "--tag", "red")
    ended = holon(*words.split(), *(() if ON in words else ("--store", store.address)), "--json")
    assert (ended.code, ended.out) == (2, "")
    assert text in json.loads(ended.err)["error"]["message"]
    assert store.statuses() == {"a": "queued"}


async def test_a_write_to_a_full_pipe_can_be_cancelled_and_notices_a_closed_one(monkeypatch):
    ours, theirs = os.pipe()
    with open(theirs, "w") as stdout, monkeypatch.context() as patch:  # noqa: ASYNC230, PTH123
        patch.setattr("sys.stdout", stdout)
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.05), until_stdout_closes():
                await write_stdout("x" * 10_000_000)
        asyncio.get_running_loop().call_soon(os.close, ours)
        with pytest.raises(BrokenPipeError):
            async with until_stdout_closes():
                await write_stdout("x" * 10_000_000)


@pytest.mark.full
@pytest.mark.system
def test_stream_follows_until_the_end_a_closed_pipe_or_ctrl_c(store, start_holon):
    store.submit("a", "wait")
    store.work()
    words = ("jobs", "stream", "a", "--after", 1, "--store", store.address)
    readers = closed, interrupted, patient = [start_holon(*words) for _ in range(3)]
    assert {each.stdout.readline() for each in readers} == {'{"what": "wait"}\n'}
    closed.stdout.close()
    interrupted.send_signal(signal.SIGINT)
    assert [(each.wait(), each.stderr.read()) for each in readers[:2]] == [(0, ""), (130, "")]
    store.jobs("send", "a", "go")
    asyncio.run(_finish(store, "a"))
    assert (patient.communicate(), patient.returncode) == (('"last"\n', ""), 0)


async def _finish(store, job_id):
    async with load_durable("app.py").engine(store=store.address) as engine:
        await engine.job(job_id)


@pytest.mark.full
@pytest.mark.system
def test_a_command_that_waits_shows_a_bar_only_on_a_terminal(store, start_holon, environment):
    store.submit("a", "wait")
    store.work()
    environment |= {"TERM": "xterm", "COLUMNS": "100"}
    start = [sys.executable, "-c", START.replace("main()", "progress.DELAY_S = 0; main()")]
    result = [*start, "jobs", "result", "a", "--store", store.address]
    submit = [*start, "submit", "task", "--input", "wait", "--id", "a", "--wait", *result[-2:]]
    processes = [start_holon(executable_and_args=result)]
    terminals = []
    for words in (result, submit):
        ours, theirs = pty.openpty()
        processes.append(start_holon(executable_and_args=words, stderr=theirs))
        os.close(theirs)
        terminals.append(open(ours, "rb", buffering=0))  # noqa: SIM115, PTH123
    drawn = [_read(each, until=b"[bold]") for each in terminals]
    store.jobs("send", "a", "go")
    asyncio.run(_finish(store, "a"))
    for terminal, start_of_text in zip(terminals, drawn, strict=True):
        with terminal:
            text = (start_of_text + _read(terminal)).decode()
        assert all(each in text for each in ("━", "1/4", "[bold]<b>\\x1b[2J"))
        assert not [each for each in CONTROLS if each in text]
        assert text.endswith("\x1b[2K")
    assert [each.communicate()[0] for each in processes[1:]] == ['"wait"\n'] * 2
    assert processes[0].communicate() == ('"wait"\n', "")


@pytest.mark.system
def test_users_text_does_not_control_a_terminal(store, start_holon, environment):
    store.submit("a", json.dumps(ODD), "--key", ODD, "--tag", ODD)
    store.work()
    environment |= {"TERM": "xterm", "COLUMNS": "300"}
    ours, theirs = pty.openpty()
    for words in ([], ["show", "a"], ["stream", "a"]):
        start_holon("jobs", *words, "--store", store.address, stdout=theirs, stderr=theirs)
    os.close(theirs)
    with open(ours, "rb", buffering=0) as terminal:  # noqa: PTH123
        text = _read(terminal).decode()
    assert text.count("[bold]<b>") == 3 + 5 + 2
    assert not [each for each in ("\x1b", *CONTROLS) if each in text]


def _read(terminal, until=None):
    text = b""
    with suppress(OSError):  # how Linux reports that the other end is closed
        while (until is None or until not in text) and (part := terminal.read(65_536)):
            text += part
    return text


@pytest.mark.parametrize("words", ["delete --until 6M", "cancel --since 1M", "resume --until 2.5M"])
def test_an_uppercase_m_alone_is_an_error(holon, words):
    store = Store(holon, "jobs.db")
    store.submit("a")
    verb, *option = words.split()
    changed = holon("jobs", verb, *option, "--store", "jobs.db")
    assert (changed.code, "minutes or months" in changed.err) == (2, True)
    counted = holon("jobs", "count", *option, "--store", "jobs.db")
    assert (counted.code, "minutes or months" in counted.err) == (2, True)
    for clear in ("6m", "PT6M", "6MIN", "1d2M"):
        assert holon("jobs", verb, "--until", clear, "--store", "jobs.db").code == 0
