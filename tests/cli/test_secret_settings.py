"""A command does not print a password that it rejects, and warns if its tokens are missing."""

import httpx
import pytest

from tests.support.ports import free_ports
from tests.support.waiting import until


@pytest.mark.parametrize(
    ("command", "variable"),
    [
        (["node", "--port", 0], "HOLON_DISCOVERY"),
        (["serve", "--http", 0], "HOLON_IDEMPOTENCY_STORE"),
    ],
)
@pytest.mark.parametrize(
    "value", ["mysql://a:oolong@127.0.0.1:1", "'redis://:oolong,x@127.0.0.1:1'"]
)
def test_a_rejected_address_is_not_repeated(
    holon, flows_file, monkeypatch, command, variable, value
):
    monkeypatch.setenv(variable, value)
    ran = holon(*command, flows_file)
    assert ran.code == 2
    assert "oolong" not in ran.out + ran.err


@pytest.mark.system
def test_a_server_does_not_start_if_the_name_of_its_token_file_is_empty(
    start_holon, flows_file, environment
):
    environment["HOLON_TOKENS_FILE"] = ""
    server = start_holon("serve", flows_file, "--http", 0, "--json")
    assert "HOLON_TOKENS_FILE is empty" in str(server.communicate()[1])
    assert server.returncode == 2


@pytest.mark.system
async def test_the_probe_of_a_worker_does_not_name_its_database(
    start_holon, flows_file, environment, tmp_path_factory
):
    environment["XDG_RUNTIME_DIR"] = str(tmp_path_factory.mktemp("run"))
    health_port, closed_port = free_ports(2)
    store = f"postgresql://shop@127.0.0.1:{closed_port}/shop"
    worker = start_holon("worker", flows_file, "--store", store, "--health", health_port)

    def read_probe():
        try:
            return httpx.get(f"http://127.0.0.1:{health_port}/readyz", timeout=60).text
        except httpx.ConnectError:
            return ""

    await until(lambda: "unavailable" in read_probe())
    assert read_probe() == "the store is unavailable\n"
    worker.terminate()
    assert str(closed_port) in str(worker.communicate()[1])
