"""One flow file with resources and stages, under the commands that run and serve flows."""

from __future__ import annotations

import json
import signal
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest

from tests.runtime.sample_stages import pids_in, wait_for

APPLICATION = """
import os
from pathlib import Path
from holon_actors import flow, needs
from tests.runtime.sample_stages import journaled, wait_for

model = journaled("model.log")
pool = journaled("pool.log", "pool")

@flow(isolation="process", max_concurrency=2)
def _embed(texts: list[str], *, model: int = needs(model)) -> list[int]:
    return [model] * len(texts)

async def _look_up(vector: int, *, pool: int = needs(pool)) -> list[int]:
    return [vector, pool]

search = flow(_embed.batch(8, 0.001) | _look_up, name="search")

@flow
def greet(name: str, greeting: str = "hello", pool: int = needs(pool)) -> str:
    return f"{greeting} {name} from {pool}"

def _block(name: str) -> str:
    Path(f"{name}.began").touch()
    wait_for(Path("go").exists)
    return name

async def _first(name: str) -> str:
    return name

in_thread = flow(_first | flow(_block, isolation="thread"), name="in_thread")
in_process = flow(_first | flow(_block, isolation="process"), name="in_process")
"""

FAILING = """
from holon_actors import flow, needs, resource
from tests.runtime.sample_stages import journaled

pool = journaled("pool.log", "pool")

@resource
def model(pool=needs(pool)):
    raise FileNotFoundError("weights.onnx")

@flow(isolation="{isolation}")
def search(text: str, model=needs(model)) -> str:
    return text
"""

RELEASE = """
import os
import rates
from holon_actors import flow

@flow(isolation="process", max_concurrency=1)
def price(dies: bool) -> list[int]:
    if dies:
        os._exit(1)
    return [{number}, rates.RATE]
"""

SERVERS = {
    "http": ("serve", "app.py", "--http=127.0.0.1:0"),
    "grpc": ("serve", "app.py", "--grpc=127.0.0.1:0"),
    "mesh": ("serve", "app.py", "--bind=tcp://127.0.0.1:0"),
    "worker": ("worker", "app.py", "--bind=tcp://127.0.0.1:0"),
}


@pytest.fixture(autouse=True)
def _own_runtime_directory(environment, tmp_path_factory):
    environment["XDG_RUNTIME_DIR"] = str(tmp_path_factory.mktemp("run"))


@pytest.fixture
def served(write, start_holon):
    """Serve the application over HTTP. Returns the process and a client."""
    write("app.py", APPLICATION)
    process = start_holon(*SERVERS["http"], "--json")
    with httpx.Client(base_url=json.loads(process.stdout.readline())["http"], timeout=50) as client:
        yield process, client


@pytest.mark.system
def test_a_run_opens_each_resource_where_it_is_used_and_closes_it(write, real_holon, tmp_path):
    write("app.py", APPLICATION)
    ended = real_holon("run", "app.py:search", "--input", '"a"')
    assert ended.code == 0, ended.err
    for log, pid in zip(("model.log", "pool.log"), json.loads(ended.out), strict=True):
        assert pids_in(tmp_path / log, "open") == pids_in(tmp_path / log, "close") == [pid]


@pytest.mark.system
@pytest.mark.matrix
@pytest.mark.parametrize("command", SERVERS.values(), ids=SERVERS)
def test_a_server_opens_resources_before_it_is_ready_and_closes_them_when_it_stops(
    command, write, start_holon, tmp_path
):
    write("app.py", APPLICATION)
    process = start_holon(*command, "--json")
    assert process.stdout.readline()
    models = pids_in(tmp_path / "model.log", "open")
    assert len(set(models) - {process.pid}) == 2
    assert pids_in(tmp_path / "pool.log", "open") == [process.pid]
    process.send_signal(signal.SIGTERM)
    assert process.wait(50) == 0
    assert pids_in(tmp_path / "model.log", "close") == models
    assert pids_in(tmp_path / "pool.log", "close") == [process.pid]


@pytest.mark.full
@pytest.mark.system
@pytest.mark.matrix
@pytest.mark.parametrize(
    ("command", "isolation"),
    [
        *((command, "auto") for command in SERVERS.values()),
        (SERVERS["http"], "process"),
        (("consume", "app.py", "--redis=redis://127.0.0.1:1", "--stream=a", "--group=b"), "auto"),
        (("run", "app.py", "--input=a"), "process"),
    ],
    ids=[*SERVERS, "http in a process", "consume", "run"],
)
def test_a_resource_that_fails_to_open_ends_the_command_with_its_name(
    command, isolation, write, real_holon, tmp_path
):
    write("app.py", FAILING.format(isolation=isolation))
    ended = real_holon(*command)
    assert (ended.code, ended.out) == (1, "")
    assert "flow 'search', resource 'model'" in ended.err
    assert "weights.onnx" in ended.err
    assert pids_in(tmp_path / "pool.log", "open") == pids_in(tmp_path / "pool.log", "close") != []


@pytest.mark.full
@pytest.mark.system
@pytest.mark.matrix
@pytest.mark.parametrize("isolation", ["auto", "process"])
def test_a_signal_ends_a_server_that_is_still_loading(isolation, write, start_holon, tmp_path):
    endless = "import threading; open('loading', 'w').close(); threading.Event().wait()"
    source = FAILING.replace('raise FileNotFoundError("weights.onnx")', endless)
    write("app.py", source.format(isolation=isolation))
    process = start_holon(*SERVERS["http"])
    wait_for((tmp_path / "loading").exists)  # so the pool has reached its `yield`
    process.send_signal(signal.SIGTERM)
    out, err = process.communicate(timeout=50)
    assert (out, "Traceback" in err) == ("", False)
    assert pids_in(tmp_path / "pool.log", "close") == pids_in(tmp_path / "pool.log", "open")


def test_an_inspection_names_the_resources_and_opens_none(write, holon, tmp_path):
    write("app.py", APPLICATION)
    (found,) = json.loads(holon("inspect", "app.py:search", "--json").out)["flows"]
    assert found["resources"] == ["model", "pool"]
    assert "model, pool" in holon("inspect", "app.py:search").out
    assert not [*tmp_path.glob("*.log")]


@pytest.mark.system
def test_a_remote_caller_cannot_see_or_set_a_resource(served):
    process, client = served
    expected = f"hello ada from {process.pid}"
    assert client.post("/greet", json={"name": "ada"}).json() == expected
    assert client.post("/greet?pool=1", json={"name": "ada"}).json() == expected
    for body in ({"name": "ada", "pool": 1}, ["ada", "hello", 1]):
        assert client.post("/greet", json=body).is_client_error
    assert "pool" not in client.get("/openapi.json").text


@pytest.mark.system
def test_a_server_answers_while_stages_block_in_a_thread_and_in_a_process(served, tmp_path):
    process, client = served
    names = ("in_thread", "in_process")
    with ThreadPoolExecutor() as callers:
        blocked = [callers.submit(client.post, f"/{name}", json=name) for name in names]
        try:
            wait_for(lambda: all((tmp_path / f"{name}.began").exists() for name in names))
            assert client.get("/healthz").is_success
            assert client.post("/search", json="a").json()[1] == process.pid
            assert not any(call.done() for call in blocked)
        finally:
            (tmp_path / "go").touch()
    assert tuple(call.result().json() for call in blocked) == names


@pytest.mark.full
@pytest.mark.system
@pytest.mark.matrix
@pytest.mark.parametrize("deploy", ["edit", "switch"])
def test_a_replaced_worker_process_runs_the_code_of_its_server(deploy, start_holon, tmp_path):
    def release(directory: str, number: int) -> None:
        (tmp_path / directory).mkdir(exist_ok=True)
        (tmp_path / directory / "app.py").write_text(RELEASE.format(number=number))
        (tmp_path / directory / "rates.py").write_text(f"RATE = {number}")

    release("first", 1)
    link = tmp_path / "current"
    link.symlink_to("first")
    process = start_holon("serve", str(link / "app.py"), "--http=127.0.0.1:0", "--json")
    with httpx.Client(base_url=json.loads(process.stdout.readline())["http"], timeout=50) as client:
        release("first" if deploy == "edit" else "second", 22)
        if deploy == "switch":
            link.unlink()
            link.symlink_to("second")
        assert client.post("/price", json=True).status_code == 500
        assert client.post("/price", json=False).json() == [1, 1]
