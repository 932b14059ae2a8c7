"""Commands open the resources with `autouse`, such as one that sets up Sentry."""

from __future__ import annotations

import json
from contextlib import suppress

import httpx
import pytest

from holon_actors import Rejected
from holon_actors.durable import DurableEngine, JobPaused, JobTimeout

APPLICATION = """
from pathlib import Path
from holon_actors import current_call, flow, resource

def _note(line):
    with Path("notes").open("a") as file:
        print(line, file=file)

@resource(autouse=True)
def setup():
    _note("setup")

@resource(scope="call", autouse=True)
def audit():
    _note(current_call().flow)

@resource(autouse=True)
def _private():
    _note("private")

@resource
def unused():
    _note("unused")

@flow(http=True)
def greet(name: str) -> str:
    return f"hello {name}"

@flow(durable=True)
async def welcome(name: str) -> str:
    from holon_actors import flows
    return await flows.step(greet, name)
"""

WITH_SENTRY = """
import json, logging
import sentry_sdk
from sentry_sdk.integrations.logging import LoggingIntegration
from holon_actors import Rejected, flow, resource

class Collector(sentry_sdk.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            with open("events", "a") as file:
                print(json.dumps(event), file=file)

@resource(autouse=True)
def sentry():
    logs = LoggingIntegration(event_level=logging.ERROR)
    sentry_sdk.init(
        "http://key@127.0.0.1:1/1",
        transport=Collector,
        integrations=[logs],
        auto_enabling_integrations=False,
    )

def _visit(user):
    if user:
        sentry_sdk.set_user({"id": user})
        sentry_sdk.add_breadcrumb(message=user)
    if user == "eve":
        raise Rejected("not you")
    if user == "bob":
        raise KeyError(user)
    sentry_sdk.capture_message("visited")

in_thread = flow(_visit)
in_process = flow(_visit, isolation="process")

@flow
async def on_loop(user):
    _visit(user)

@flow
def unstorable():
    return object()
"""


@pytest.fixture(autouse=True)
def _own_runtime_directory(environment, tmp_path_factory):
    environment["XDG_RUNTIME_DIR"] = str(tmp_path_factory.mktemp("run"))


@pytest.fixture
def notes(write, tmp_path):
    write("app.py", APPLICATION)
    return lambda: (tmp_path / "notes").read_text().split()


@pytest.mark.parametrize("name", ["greet", "welcome"])
@pytest.mark.parametrize("command", ["run", "debug", "visualize"])
def test_commands_that_run_a_flow_open_the_public_ones(command, name, holon, notes):
    ended = holon(command, f"app.py:{name}", "--input", '"ada"', stdin="")
    assert ended.code == 0, ended.err
    assert notes() == ["setup", "greet"]


def test_holon_test_opens_them(holon, write, notes):
    cases = write("cases.json", '[{"name": "a", "input": "ada", "expected": "hello ada"}]')
    ended = holon("test", "app.py:greet", "--test-cases", cases)
    assert ended.code == 0, ended.err
    assert notes() == ["setup", "greet"]


@pytest.mark.system
def test_a_server_opens_them_once_for_its_calls_and_jobs(start_holon, notes):
    server = start_holon("serve", "app.py", "--http=127.0.0.1:0", "--store=jobs.db", "--json")
    with httpx.Client(base_url=json.loads(server.stdout.readline())["http"], timeout=50) as client:
        assert notes() == ["setup"]
        for name in ("greet", "welcome"):
            response = client.post(name, json="ada", headers={"Prefer": "wait=40"})
            assert response.json() == "hello ada"
    assert notes() == ["setup", "greet", "greet"]


@pytest.mark.system
@pytest.mark.matrix
@pytest.mark.parametrize("role", ["--store=jobs.db", "--bind=tcp://127.0.0.1:0"])
def test_a_workers_file_may_only_set_up_a_package_whose_tests_are_not_imported(
    role, start_holon, write, notes, tmp_path
):
    (tmp_path / "shop").mkdir()
    write("start.py", "import os; os.environ['SHOP'] = '1'")
    write("shop/__init__.py", "import os; os.environ['SHOP']")
    write("shop/tasks.py", APPLICATION.partition("@flow(durable")[0])
    for name in ("tests", "test_tasks", "conftest"):
        write(f"shop/{name}.py", "import not_installed")
    worker = start_holon("worker", "start.py", "--import=shop", role, "--json")
    assert json.loads(worker.stdout.readline())["flows"] == ["greet"]
    assert notes() == ["setup"]


@pytest.mark.system
@pytest.mark.full
@pytest.mark.parametrize("integrations", ["[logs]", "[]"])
async def test_sentry_has_a_scope_for_each_call_and_one_event_for_a_failed_job(
    start_holon, write, tmp_path, integrations
):
    names = ("in_thread", "on_loop", "in_process")
    code = WITH_SENTRY.replace("[logs]", integrations)
    worker = start_holon("worker", write("app.py", code), "--store=jobs.db")
    async with DurableEngine(tmp_path / "jobs.db") as client:
        for name in names:
            for user in ("ada", "eve", "bob", ""):
                with suppress(KeyError, Rejected):
                    await client.execute(name, user, id=f"{name}-{user}")
        with pytest.raises(JobTimeout):
            await client.execute("on_loop", "", id="on_loop-late", timeout=1e-6)
        with pytest.raises(JobPaused):
            await client.execute("unstorable", id="paused")
    worker.terminate()
    worker.communicate(timeout=40)
    events = [json.loads(line) for line in (tmp_path / "events").read_text().splitlines()]
    by_job = {event["tags"]["holon.job_id"]: event for event in events}
    assert len(events) == len(by_job) == 3 * len(names) + 2
    for job, kind in {"on_loop-late": "JobTimeout", "paused": "JobPaused"}.items():
        assert by_job.pop(job)["exception"]["values"][-1]["type"] == kind
    for job, event in by_job.items():
        name, user = job.split("-")
        expected = [user] if user and job != "in_process-bob" else []
        assert event["tags"]["holon.flow"] == name
        assert [*event.get("user", {}).values()] == expected
        assert [each["message"] for each in event["breadcrumbs"]["values"]] == expected
    for name in names:
        (error,) = by_job[f"{name}-bob"]["exception"]["values"]
        assert error["type"] == "KeyError"
        assert "_visit" in str(error["value" if name == "in_process" else "stacktrace"])
