"""What a developer does on any system. It also runs on Windows and macOS, without the other tests'
plugins: see `smoke.ini`. With `SMOKE_POSTGRES_URL`, jobs also run on that empty database.
"""

import asyncio
import json
import os
import re
import shutil
import subprocess
import sys
import threading
import urllib.request
from contextlib import contextmanager, suppress
from pathlib import Path
from textwrap import dedent

import psutil
import pytest

from holon_actors import Actor, ActorSystem, Engine, HolonError, blocking, flow, flows
from holon_actors.testing import Simulation, crash_test

pytestmark = pytest.mark.system

HOLON = "-m", "holon_actors.cli"
STORES = ["sqlite", "postgres"] if "SMOKE_POSTGRES_URL" in os.environ else ["sqlite"]
on_windows = pytest.mark.skipif(os.name == "posix", reason="these features work here")


@pytest.fixture(autouse=True)
def _in_application(tmp_path, monkeypatch):
    shutil.copy(Path(__file__).parent / "programs" / "shop.py", tmp_path)
    monkeypatch.chdir(tmp_path)


def write(name, code):
    Path(name).parent.mkdir(exist_ok=True)
    Path(name).write_text(dedent(code))


def python(*arguments, succeeds=True):
    ended = subprocess.run(
        [sys.executable, *arguments], input="", capture_output=True, errors="replace", check=False
    )
    assert (ended.returncode == 0) == succeeds, ended.stdout + ended.stderr
    return ended.stdout if succeeds else ended.stderr


def until(condition):
    while not condition():
        threading.Event().wait(0.05)


@contextmanager
def running(*arguments):
    """Run a server during the block, and then kill it."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen([sys.executable, *arguments], errors="replace", **pipes) as process:
        process.lines = []
        process.reader = threading.Thread(target=process.lines.extend, args=[process.stdout])
        process.reader.start()
        try:
            yield process
        finally:
            with suppress(psutil.Error):
                # In a virtual environment on Windows, the interpreter is a child of a launcher.
                for child in psutil.Process(process.pid).children(recursive=True):
                    child.kill()
            process.kill()
            process.reader.join()
            sys.stdout.writelines(process.lines)


def printed(process, pattern):
    """Wait until a server has printed something, and return the pattern's last group."""
    until(lambda: re.search(pattern, "".join(process.lines)) or not process.reader.is_alive())
    match = re.search(pattern, "".join(process.lines))
    assert match, "".join(process.lines)
    return match[match.lastindex or 0]


def post(url, value):
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(url, json.dumps(value).encode(), headers)
    with urllib.request.urlopen(request) as response:
        return response.read()


@pytest.mark.full
def test_each_command_loads():
    code = """
        from holon_actors.cli.main import cli
        for name in cli.list_commands(None):
            print(cli.get_command(None, name).name)
    """
    assert {"cluster", "raft", "worker"} <= set(python("-c", dedent(code)).split())
    assert "process isolation" in python(*HOLON, "doctor")


def test_a_flow_runs_from_the_command_line():
    target = f"{Path('shop.py').absolute()}:greet"
    assert "Ada" in python(*HOLON, "run", target, "--input", "name=Ada")


@pytest.mark.full
def test_a_server_responds_shows_its_dashboard_and_stops_at_ctrl_c():
    options = "--http", "0", "--store", "jobs.db", "--dashboard", "0"
    with running(*HOLON, "serve", "shop.py", *options) as server:
        dashboard = printed(server, r"dashboard at (\S+)")
        address = printed(server, rf"(?!{dashboard})http://127.0.0.1:\d+")
        assert post(f"{address}/total", [2, 4]) == b"6.0"
        assert post(f"{address}/source", {}) == Path("shop.py").read_bytes()

        browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())
        if sys.platform != "linux":
            with pytest.raises(urllib.error.HTTPError, match="403"):
                browser.open(f"{dashboard}/api/facts")
            browser.open(printed(server, r"http\S+token=\S+")).close()
        with browser.open(f"{dashboard}/api/facts") as response:
            assert json.load(response)["store"]
        with browser.open(f"{dashboard}/api/news") as response:
            assert not json.load(response).get("error")

        post(f"{address}/press_ctrl_c", {})
        assert server.wait() == 0


@pytest.mark.full
@pytest.mark.parametrize("kind", STORES)
def test_a_job_with_an_entity_survives_a_kill_and_a_schedule_fires(kind, monkeypatch):
    store = Path("jobs.db").absolute().as_posix()
    if kind == "postgres":
        store = os.environ["SMOKE_POSTGRES_URL"]
    monkeypatch.setenv("HOLON_STORE", store)
    with running(*HOLON, "worker", "shop.py") as worker:
        printed(worker, "from the store")
        python(*HOLON, "submit", "shop.py:order", "--input", "5", "--id", "order-1")
        until(Path("shipping").exists)

    with running(*HOLON, "worker", "shop.py") as worker, blocking.DurableEngine(store) as jobs:
        printed(worker, "from the store")
        assert jobs.job("order-1").result() == 5
        assert jobs.ref("Account", "ada").ask(1, timeout=60) == 6
        until(Path("ticked").exists)
        assert "order-1" in python(*HOLON, "jobs", "--flow", "order")
        jobs.submit("press_ctrl_c")
        assert worker.wait() == 0


@pytest.mark.full
def test_an_actor_runs_on_another_node():
    code = """
        import asyncio, sys
        from holon_actors import ActorSystem, Remote
        from shop import Divider

        async def main():
            async with ActorSystem("app") as system:
                divider = system.spawn(Divider, dispatcher=Remote(sys.argv[1]))
                print(await divider.ask(3, timeout=60))

        asyncio.run(main())
    """
    write("host.py", "from shop import Divider")
    with running(*HOLON, "node", "host.py", "--name=east", "--bind=tcp://127.0.0.1:0") as node:
        address = printed(node, r"tcp://127.0.0.1:\d+")
        assert python("-c", dedent(code), address).strip() == "20 from east"
        assert "admin" in python(*HOLON, "tree", address, "/")


@pytest.mark.full
def test_a_django_project_submits_a_job_and_its_worker_runs_it(monkeypatch):
    settings = """
        INSTALLED_APPS = ["mail", "holon_actors.integrations.django"]
        DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}}
    """
    submit = """
        import django
        django.setup()
        from holon_actors.integrations.django import jobs
        from mail.tasks import send
        print(jobs.submit(send, "ada").result())
    """
    write("settings.py", settings)
    write("mail/__init__.py", "")
    write("mail/tasks.py", "from holon_actors import flow\n@flow\ndef send(to): return to.upper()")
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    with running("-m", "django", "holon_worker") as worker:
        printed(worker, "from the store")
        assert python("-c", dedent(submit)).strip() == "ADA"


@pytest.mark.full
def test_a_celery_task_runs():
    code = """
        from celery import Celery
        from holon_actors.integrations.celery import use_holon

        app = Celery("tasks")
        use_holon(app, store="jobs.db")

        @app.task
        def add(first, second):
            return first + second
    """
    write("tasks.py", code)
    with running(*HOLON, "worker", "--celery", "tasks:app", "--store", "jobs.db") as worker:
        printed(worker, "from the store")
        assert python("-c", "import tasks; print(tasks.add.delay(1, 2).get(120))").strip() == "3"


def test_crash_tests_and_simulations_run():
    @flow(isolation="process")
    def charge(cents: int) -> int:
        return cents

    @flow(durable=True)
    async def order(cents: int) -> int:
        await flows.sleep("3d")
        return await flows.step(charge, cents)

    charges = []
    crash_test(
        scenario=lambda engine: engine.submit(order, 5),
        invariant=lambda engine: charges.append(len(engine.steps)),
        flows=[order],
    )
    assert max(charges) == 2  # A crash repeats the step.

    async def scenario(sim):
        await asyncio.sleep(60)
        charges.clear()

    Simulation(seed=1).run(scenario)
    assert not charges


@on_windows
@pytest.mark.parametrize(
    ("command", "feature"),
    [
        ("serve shop.py:total --http 0 --processes 2", "--processes"),
        ("serve shop.py:total --http 0 --reload", "--reload"),
        ("worker isolated.py --store jobs.db", "process isolation"),
        ("cluster up shop.py:total", "holon cluster"),
    ],
)
def test_a_command_that_needs_posix_says_so(command, feature):
    write("isolated.py", "from holon_actors import flow\n@flow(isolation='process')\ndef f(x): ...")
    error = python(*HOLON, *command.split(), succeeds=False)
    assert feature in error
    assert "WSL" in error
    assert "Traceback" not in error


@on_windows
def test_a_call_that_needs_posix_says_so():
    from holon_actors.storage import OsDisk

    class Idle(Actor):
        def receive(self, message, sender): ...

    async def main():
        async with Engine() as engine, ActorSystem("app") as system:
            with pytest.raises(HolonError, match=r"process isolation.*WSL"):
                await engine.execute(flow(abs), 1, isolation="process")
            with pytest.raises(HolonError, match=r"dispatcher.*WSL"):
                system.spawn(Idle, dispatcher="process")
            with pytest.raises(HolonError, match=r"Raft.*WSL"):
                OsDisk("raft-data")

    asyncio.run(main())
