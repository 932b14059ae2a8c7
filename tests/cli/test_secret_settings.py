"""A command does not print a password that it rejects, and warns if its tokens are missing."""

import signal

import pytest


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
def test_a_server_warns_if_the_name_of_its_token_file_is_empty(
    start_holon, flows_file, environment
):
    environment["HOLON_TOKENS_FILE"] = ""
    server = start_holon("serve", flows_file, "--http", 0, "--json")
    server.stdout.readline()
    server.send_signal(signal.SIGTERM)
    assert "the server is open to every client" in str(server.communicate()[1])
