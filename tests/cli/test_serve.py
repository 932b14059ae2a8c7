"""`holon serve` refuses what would not serve as its user believes."""

import socket

import pytest

FLOWS = "from holon_actors import flow\n\n@flow\ndef add(x: int) -> int:\n    return x + 1\n"


@pytest.fixture
def refused(holon, write):
    """Start a server that refuses its options. Returns the exit code and the error."""
    write("flows.py", FLOWS)

    def run(*options):
        ended = holon("serve", "flows.py", *options)
        assert ended.out == ""
        return ended.code, ended.err

    return run


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ((), "--http PORT"),
        (("--reload",), "--http PORT"),
        (("--http=0", "--mesh=0", "--bind=tcp://127.0.0.1:0"), "either --mesh or --bind"),
        (("--http=0", "--tokens=, "), "is empty"),
        (("--mesh=0", "--tokens=secret"), "--tokens is for --http and --grpc"),
        (("--http=0", "--tls-cert=flows.py"), "--tls-cert and --tls-key"),
        (("--http=0", "--tls-cert=flows.py", "--tls-key=flows.py"), "not a PEM certificate"),
        (("--grpc=0", "--tls-cert=flows.py", "--tls-key=flows.py"), "not a PEM certificate"),
        (("--http=0", "--tls-clients=flows.py"), "--tls-clients needs --tls-cert"),
        (("--http=0", "--idempotency-store=tcp://127.0.0.1:1"), "NAME=ADDRESS"),
    ],
)
def test_wrong_options_are_named(refused, options, error):
    code, text = refused(*options)
    assert code == 2
    assert error in text


def test_an_empty_file_of_tokens_opens_no_server(refused, write, monkeypatch):
    monkeypatch.setenv("HOLON_TOKENS_FILE", write("tokens", "\n"))
    code, text = refused("--http=0")
    assert code == 2
    assert "is empty" in text


def test_an_empty_secret_in_the_environment_opens_no_server(refused, monkeypatch):
    monkeypatch.setenv("HOLON_TOKENS", "")
    code, text = refused("--http=0")
    assert code == 2
    assert "is empty" in text


@pytest.mark.parametrize("protocol", ["http", "grpc", "mesh"])
def test_a_port_that_is_taken_is_named(refused, protocol):
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        code, text = refused(f"--{protocol}={port}")
    assert code == 1
    assert f"127.0.0.1:{port}" in text
    assert "Error" not in text
