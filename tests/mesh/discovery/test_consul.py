"""Nodes in Consul, as far as its documentation says how it behaves."""

from __future__ import annotations

import asyncio
import logging
import shutil
import ssl
import subprocess
from collections.abc import AsyncIterator, Iterable
from pathlib import Path
from typing import Any

import pytest

from holon_actors import ConfigError, RateLimit
from holon_actors.cli.options.mesh import discovery_of
from holon_actors.mesh import Change, ConsulDiscovery, NodeAddress
from holon_actors.mesh.discovery import consul
from tests.mesh.discovery.conformance import Announcing, Remote, RemoteSource, Watcher, nodes
from tests.mesh.discovery.consul_server import ConsulServer
from tests.support.waiting import until

pytestmark = pytest.mark.system

OUTAGE = "Consul failed, retrying"


class Catalogue:
    def __init__(self, server: ConsulServer, caplog: pytest.LogCaptureFixture) -> None:
        self.server = server
        self._log = caplog

    def discovery(self, **options: Any) -> ConsulDiscovery:
        return ConsulDiscovery(self.server.url, **options)

    async def put(self, nodes: Iterable[NodeAddress]) -> None:
        """As somebody else would register them: without facts about Holon."""
        ports = [int(node.url.rpartition(":")[2]) for node in nodes]
        self.server.entries = {
            str(port): {"ID": str(port), "Name": "holon", "Address": "", "Port": port}
            for port in ports
        }
        self.server.change()

    async def fail(self) -> None:
        self._log.clear()
        await self.server.stop()

    async def recover(self) -> None:
        await until(lambda: OUTAGE in self._log.text)
        await self.server.start()


@pytest.fixture
async def server(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ConsulServer]:
    monkeypatch.setattr(consul, "QUESTIONS", RateLimit(1000))
    server = ConsulServer()
    await server.start()
    yield server
    await server.stop()


@pytest.fixture
def catalogue(server: ConsulServer, caplog: pytest.LogCaptureFixture) -> Catalogue:
    return Catalogue(server, caplog)


@pytest.fixture
def source(catalogue: Catalogue) -> RemoteSource:
    return catalogue


class TestConsulDiscovery(Remote, Announcing):
    """Against a server of this test's own."""


@pytest.mark.parametrize(
    ("last", "answered", "following"), [(0, 7, 7), (7, 7, 7), (7, 9, 9), (9, 7, 0), (0, 0, 1)]
)
def test_an_index_that_goes_backwards_begins_anew(last: int, answered: int, following: int) -> None:
    assert consul.next_index(last, answered) == following


async def test_changes_are_seen_after_the_index_went_backwards(
    catalogue: Catalogue,
) -> None:
    server = catalogue.server
    await catalogue.put(nodes(7001))
    watcher = Watcher(catalogue.discovery())
    await watcher.next()
    coming = watcher.coming()
    await until(lambda: len(server.queries) == 2)
    server.change(index=3)  # a snapshot was restored; nothing is new
    await until(lambda: len(server.queries) == 4)
    assert [query.get("index") for query in server.queries] == [None, "11", None, "3"]
    await catalogue.put(nodes(7001, 7002))
    assert await coming == Change(nodes(7002))
    await watcher.close()


async def test_an_answer_is_no_guarantee_of_a_change(catalogue: Catalogue) -> None:
    server = catalogue.server
    await catalogue.put(nodes(7001))
    watcher = Watcher(catalogue.discovery())
    await watcher.next()
    coming = watcher.coming()
    for questions in (2, 3, 4):
        await until(lambda: len(server.queries) == questions)  # noqa: B023
        server.change()
    await catalogue.put(nodes(7002))
    assert await coming == Change(nodes(7002), ("tcp://127.0.0.1:7001",))
    await watcher.close()


async def test_a_catalogue_that_changes_all_the_time_is_not_asked_all_the_time(
    catalogue: Catalogue, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(consul, "QUESTIONS", RateLimit(1, interval=3600.0, burst=2))
    catalogue.server.index = 0  # never waits
    watcher = Watcher(catalogue.discovery())
    await watcher.next()
    coming = watcher.coming()
    await until(lambda: len(catalogue.server.queries) == 2)
    await catalogue.put(nodes(7001))
    watching = catalogue.discovery().watch()  # another one is not held up
    assert (await anext(watching)).added == nodes(7001)
    await watching.aclose()  # type: ignore[attr-defined]
    assert len(catalogue.server.queries) == 3
    coming.cancel()
    await asyncio.wait([coming])


async def test_a_node_that_the_agent_has_lost_registers_anew(catalogue: Catalogue) -> None:
    discovery = catalogue.discovery(ttl=0.03)
    await discovery.announce(nodes(7001)[0], "calculator", "host/1")
    assert [*catalogue.server.entries] == ["holon-calculator-host/1"]
    catalogue.server.entries.clear()
    await until(lambda: catalogue.server.entries)
    await discovery.withdraw(nodes(7001)[0])
    assert not catalogue.server.entries


@pytest.mark.parametrize(
    "source", ["option", "HOLON_DISCOVERY_TOKEN", "CONSUL_HTTP_TOKEN", "CONSUL_HTTP_TOKEN_FILE"]
)
async def test_a_command_takes_the_token_from_a_file_or_the_environment(
    server: ConsulServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: str
) -> None:
    (file := tmp_path / "token").write_text("secret\n")
    if source != "option":
        monkeypatch.setenv(source, str(file) if source.endswith("FILE") else "secret")
    token_file = str(file) if source == "option" else None
    watcher = Watcher(discovery_of(f"consul:{server.url}", token_file=token_file))
    assert await watcher.next() == Change()
    await watcher.close()
    assert server.headers[0]["X-Consul-Token"] == "secret"


async def test_a_url_that_is_not_the_agents_does_not_count_as_a_registration(
    server: ConsulServer,
) -> None:
    discovery, (node,) = ConsulDiscovery(f"{server.url}/ui"), nodes(7001)
    await discovery.announce(node, "calculator", "calculator-0")
    await until(lambda: "404" in str(discovery.why_not_announced(node)))
    await discovery.withdraw(node)


async def test_token_and_password_are_sent_and_not_logged(
    catalogue: Catalogue, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG, "holon_actors")
    server = catalogue.server
    server.refusal = 403
    url = server.url.replace("//", "//anna:secret@")
    watcher = Watcher(ConsulDiscovery(url, token="secret-token"))
    coming = watcher.coming()
    await until(lambda: OUTAGE in caplog.text)
    assert "HTTP status 403" in caplog.text
    server.refusal = 0
    assert await coming == Change()
    assert server.headers[0]["X-Consul-Token"] == "secret-token"
    assert server.headers[0]["Authorization"] == "Basic YW5uYTpzZWNyZXQ="
    assert "secret" not in caplog.text
    assert str(server.port) not in caplog.text
    await watcher.close()


async def test_an_answer_that_is_none_of_consuls_changes_nothing(
    catalogue: Catalogue, caplog: pytest.LogCaptureFixture
) -> None:
    await catalogue.put(nodes(7001))
    watcher = Watcher(catalogue.discovery())
    await watcher.next()
    coming = watcher.coming()
    catalogue.server.entries["x"] = {"ID": "x", "Name": "holon"}  # without a port
    catalogue.server.change()
    await until(lambda: f"{OUTAGE}: the response is malformed" in caplog.text)
    await catalogue.put(nodes(7001, 7002))
    assert await coming == Change(nodes(7002))
    await watcher.close()


@pytest.fixture
def certificate(tmp_path: Path) -> tuple[Path, Path]:
    """A certificate for loopback that nobody has signed, and its key."""
    if shutil.which("openssl") is None:
        pytest.skip("openssl is not installed, which makes the certificate")
    made = tmp_path / "certificate.pem", tmp_path / "key.pem"
    command = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=test"
    options = ["-addext", "subjectAltName=IP:127.0.0.1", "-out", str(made[0])]
    subprocess.run(
        [*command.split(), *options, "-keyout", str(made[1])], check=True, capture_output=True
    )
    return made


async def test_a_certificate_of_ones_own_is_accepted_if_it_is_given(
    certificate: tuple[Path, Path], caplog: pytest.LogCaptureFixture
) -> None:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(*certificate)
    server = ConsulServer(context)
    await server.start()
    trusting = Watcher(
        ConsulDiscovery(server.url, ssl=ssl.create_default_context(cafile=certificate[0]))
    )
    assert await trusting.next() == Change()
    await trusting.close()
    coming = Watcher(ConsulDiscovery(server.url)).coming()
    await until(lambda: OUTAGE in caplog.text)
    coming.cancel()
    await asyncio.wait([coming])
    await server.stop()


@pytest.mark.parametrize(
    ("url", "options"),
    [
        ("consul://127.0.0.1:8500", {}),
        ("http://127.0.0.1:8500", {"ttl": 0}),
        ("http://127.0.0.1:8500", {"service": ""}),
    ],
)
def test_malformed_settings_are_refused_at_once(url: str, options: dict[str, Any]) -> None:
    with pytest.raises(ConfigError, match="ConsulDiscovery"):
        ConsulDiscovery(url, **options)
