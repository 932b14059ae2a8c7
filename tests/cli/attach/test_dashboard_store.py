"""`holon dashboard --store` as a process of its own."""

from __future__ import annotations

import asyncio
import json
import signal
import socket
from contextlib import closing

import pytest

from holon_actors.durable import DurableEngine
from holon_actors.storage.addresses import store_at
from tests.cli.attach.test_dashboard import started
from tests.support.services.server import kept_port
from tests.support.web import get


async def read(address, route):
    return json.loads((await asyncio.to_thread(get, f"{address}/api/{route}"))[1])


@pytest.mark.system
async def test_a_store_is_shown_without_an_engine_and_without_other_systems(
    start_holon, environment, bank, runtime_dir, tmp_path
):
    environment["XDG_RUNTIME_DIR"] = str(runtime_dir)
    path = str(tmp_path / "store.db")
    with closing(store_at(path)) as store:
        await DurableEngine(store).submit("report", id="report-1")
    process, line = await asyncio.to_thread(started, start_holon, "--store", path, "--json")
    said = json.loads(line)
    assert (said["store"], said["system"]) == (path, None)
    assert [job["id"] for job in (await read(said["address"], "store/jobs"))["jobs"]] == [
        "report-1"
    ]
    process.send_signal(signal.SIGTERM)
    assert await asyncio.to_thread(process.wait, 30) == 0


@pytest.mark.system
async def test_an_unreachable_store_of_the_environment_is_shown_beside_the_system_without_password(
    start_holon, environment, bank, runtime_dir, tmp_path
):
    environment["XDG_RUNTIME_DIR"] = str(runtime_dir)
    environment["HOLON_STORE_FILE"] = str(secret := tmp_path / "secret")
    secret.write_text(f"postgresql://ada:hunter2@127.0.0.1:{kept_port(bank)}/shop\n")
    _, line = await asyncio.to_thread(started, start_holon)
    address = line.rpartition(" ")[2]
    jobs, facts = await read(address, "store/jobs"), await read(address, "facts")
    assert (facts["system"], facts["store"]) == (True, True)
    assert "refused" in jobs["unreachable"]
    assert " and the store postgresql://" in line
    assert "hunter2" not in f"{line} {jobs} {facts}"


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (["missing.db"], "missing.db"),
        (["postgres:/ada:hunter2@127.0.0.1"], "the address of the store"),
    ],
)
def test_a_store_that_cannot_be_shown_is_an_error(holon, tmp_path, arguments, reason):
    ended = holon("dashboard", "--port", "0", "--store", *arguments)
    assert (ended.code, reason in ended.err, "hunter2" in ended.err) == (2, True, False)
    assert not (tmp_path / "missing.db").exists()


@pytest.fixture
def taken_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener.getsockname()[1]


@pytest.fixture
def store_path(tmp_path):
    path = str(tmp_path / "store.db")
    with closing(store_at(path)) as store:
        asyncio.run(DurableEngine(store).submit("report"))
    return path


@pytest.mark.system
def test_it_starts_in_a_pod_whose_server_has_the_health_port(
    start_holon, environment, store_path, taken_port
):
    environment["HOLON_HEALTH"] = f"127.0.0.1:{taken_port}"
    process, line = started(start_holon, "--store", store_path, "--json")
    announcement = json.loads(line)
    assert "health" not in announcement
    assert get(announcement["address"])[0] == 200
    assert "continuing without the health port of HOLON_HEALTH" in process.stderr.readline()


@pytest.mark.system
def test_in_a_pod_of_its_own_it_serves_the_health_port_of_the_environment(
    start_holon, environment, store_path
):
    environment["HOLON_HEALTH"] = "127.0.0.1:0"
    _, line = started(start_holon, "--store", store_path, "--json")
    assert get(f"{json.loads(line)['health']}/healthz")[0] == 200


@pytest.mark.system
@pytest.mark.parametrize(
    "command",
    ["dashboard --port 0 --store {store} --health {port}", "coordinator --bind tcp://127.0.0.1:0"],
)
def test_any_other_health_port_that_is_taken_is_an_error_that_names_the_setting(
    real_holon, environment, store_path, taken_port, command
):
    environment["HOLON_HEALTH"] = str(taken_port)
    ended = real_holon(*command.format(store=store_path, port=taken_port).split())
    assert ended.code == 1
    assert "(the port of --health or HOLON_HEALTH)" in ended.err
