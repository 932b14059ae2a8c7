"""The socket file of a host of entities."""

import shutil
from pathlib import Path

import pytest
from holon_transports.endpoints import parse_endpoint

from holon_actors import ActorSystem
from holon_actors.actors.keyed import socket_file
from holon_actors.actors.keyed.socket_file import keeping_socket_files, socket_endpoint
from tests.support.short_paths import socket_directory
from tests.support.waiting import until


def test_a_long_runtime_directory_does_not_make_its_path_too_long(tmp_path, monkeypatch):
    runtime = tmp_path / ("x" * 100)
    runtime.mkdir()
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(runtime))
    assert len(parse_endpoint(socket_endpoint()).path) <= 107


@pytest.fixture
def runtime(monkeypatch):
    with socket_directory() as directory:
        monkeypatch.setenv("XDG_RUNTIME_DIR", directory)
        yield Path(directory)


async def test_only_the_file_that_holon_has_named_is_restored(runtime, monkeypatch):
    monkeypatch.setattr(socket_file, "_CHECK_S", 0.01)
    endpoint = socket_endpoint()
    chosen = Path(parse_endpoint(endpoint).path)
    given = chosen.with_name("given.entities")
    async with (
        ActorSystem("other", bind=f"ipc://{given}") as other,
        ActorSystem("host", bind=endpoint) as host,
        ActorSystem("client") as client,
    ):
        with keeping_socket_files([other, host]):
            shutil.rmtree(runtime / "holon")
            await until(chosen.exists)
            assert (await client.connect(endpoint, 30)).name == "host"
            assert not given.exists()
    assert not chosen.exists()  # noqa: ASYNC240
