"""Nodes in a real etcd."""

from __future__ import annotations

import asyncio
import json
import logging
import ssl
from collections.abc import Iterable, Iterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from holon_actors import ConfigError
from holon_actors.cli.options.mesh import discovery_of
from holon_actors.mesh import Change, EtcdDiscovery, NodeAddress
from holon_actors.mesh.discovery.node_facts import facts_of
from tests.integrations.grpc.certificates import make_certificates
from tests.mesh.discovery.conformance import Announcing, Remote, RemoteSource, Watcher, nodes
from tests.mesh.discovery.etcd_server import EtcdServer, encoded, start_cluster
from tests.support.waiting import until

pytestmark = pytest.mark.services("etcd")

numbers = count()
OUTAGE = "etcd failed, retrying"


class Keys:
    """The keys below a prefix of the test's own."""

    def __init__(self, server: EtcdServer, caplog: pytest.LogCaptureFixture) -> None:
        self.server = server
        self.prefix = f"/test/{next(numbers)}/"
        self._log = caplog
        self._have: set[str] = set()

    def discovery(self, **options: Any) -> EtcdDiscovery:
        return EtcdDiscovery(self.server.url, prefix=self.prefix, **options)

    async def put(self, nodes: Iterable[NodeAddress]) -> None:
        wanted = {node.url: node for node in nodes}
        for url in self._have - {*wanted}:
            self.server.call("kv/deleterange", key=encoded(self.prefix + url))
        for url in {*wanted} - self._have:
            value = {"url": url, **facts_of(wanted[url], "calculator", url)}
            self.server.put(self.prefix + url, json.dumps(value))
        self._have = {*wanted}

    async def fail(self) -> None:
        self._log.clear()
        self.server.stop()

    async def recover(self) -> None:
        await until(lambda: OUTAGE in self._log.text)
        await asyncio.to_thread(self.server.start)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdServer]:
    server = EtcdServer(tmp_path_factory.mktemp("etcd"))
    yield server
    server.stop()


@pytest.fixture
def keys(server: EtcdServer, caplog: pytest.LogCaptureFixture) -> Keys:
    return Keys(server, caplog)


@pytest.fixture
def source(keys: Keys) -> RemoteSource:
    return keys


class TestEtcdDiscovery(Remote, Announcing):
    """Against a real server, which is ended and started again."""


async def test_a_node_that_dies_is_forgotten_after_its_time(keys: Keys) -> None:
    discovery = keys.discovery(ttl=1)
    await discovery.announce(nodes(7001)[0], "calculator", "calculator-0")
    watcher = Watcher(keys.discovery())
    await watcher.knows(nodes(7001))
    (announcement,) = discovery._announcements.values()
    assert announcement._task is not None
    announcement._task.cancel()  # as if the process had ended
    await watcher.knows([])
    await watcher.close()


async def test_a_node_whose_lease_has_ended_registers_anew(keys: Keys) -> None:
    discovery = keys.discovery(ttl=2)
    await discovery.announce(nodes(7001)[0], "calculator", "calculator-0")
    watcher = Watcher(keys.discovery())
    await watcher.knows(nodes(7001))
    for lease in keys.server.call("lease/leases")["leases"]:
        keys.server.call("lease/revoke", **lease)
    await watcher.knows([])
    await watcher.knows(nodes(7001))
    await discovery.withdraw(nodes(7001)[0])
    await watcher.close()


@pytest.mark.full
async def test_a_watcher_whose_revision_is_discarded_reads_all_anew(
    keys: Keys, caplog: pytest.LogCaptureFixture
) -> None:
    await keys.put(nodes(7001, 7002))
    watcher = Watcher(keys.discovery())
    await watcher.knows(nodes(7001, 7002))  # it watches only once it is waited for
    await keys.put(nodes(7002, 7003))
    revision = keys.server.put("/other", "")
    keys.server.call("kv/compaction", revision=str(revision))
    assert await watcher.next() == Change(nodes(7003), ("tcp://127.0.0.1:7001",))
    assert OUTAGE not in caplog.text
    await watcher.close()


@pytest.mark.full
async def test_a_watch_without_news_is_begun_anew(
    keys: Keys, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its connection may be dead, which nobody would tell."""
    monkeypatch.setattr("holon_actors.mesh.discovery.etcd.SILENCE_S", 0.05)
    caplog.set_level(logging.DEBUG, "holon_actors")
    lists = 0
    discovery = keys.discovery()
    read = discovery._read

    def counted() -> Any:
        nonlocal lists
        lists += 1
        return read()

    monkeypatch.setattr(discovery, "_read", counted)
    watcher = Watcher(discovery)
    await watcher.knows([])
    coming = watcher.coming()
    await until(lambda: lists > 2)
    await keys.put(nodes(7001))
    assert await coming == Change(nodes(7001))
    await watcher.close()


async def test_values_that_are_no_nodes_are_left_out(keys: Keys) -> None:
    for number, value in enumerate(["", "[]", "{", '{"url": 7}', '{"url": "tcp://h"}']):
        keys.server.put(f"{keys.prefix}{number}", value)
    keys.server.put(f"{keys.prefix}x", '{"url": "tcp://127.0.0.1:7001"}')
    watcher = Watcher(keys.discovery())
    assert (await watcher.next()).added == nodes(7001)
    await watcher.close()


@pytest.mark.full
async def test_a_node_starts_without_etcd_and_the_log_keeps_the_url(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Its password is nobody's business."""
    server = EtcdServer(tmp_path)
    server.stop()
    caplog.set_level(logging.DEBUG)
    url = server.url.replace("//", "//anna:secret@")
    discovery = EtcdDiscovery(url)
    await discovery.announce(nodes(7001)[0], "calculator", "calculator-0")
    await discovery.withdraw(nodes(7001)[0])
    assert OUTAGE in caplog.text
    assert "secret" not in caplog.text
    assert server.url.removeprefix("http://") not in caplog.text


@pytest.mark.full
async def test_user_and_password_are_those_of_the_url(tmp_path: Path) -> None:
    server = EtcdServer(tmp_path)
    try:
        server.call("auth/user/add", name="root", password="p@ss")
        server.call("auth/role/add", name="root")
        server.call("auth/user/grant", user="root", role="root")
        server.call("auth/enable")
        discovery = EtcdDiscovery(server.url.replace("//", "//root:p%40ss@"))
        await discovery.announce(nodes(7001)[0], "calculator", "calculator-0")
        watcher = Watcher(discovery)
        await watcher.knows(nodes(7001))
        await watcher.close()
        await discovery.withdraw(nodes(7001)[0])
    finally:
        server.stop()


@pytest.mark.full
async def test_a_key_that_is_deleted_while_its_lease_lives_is_written_again(
    keys: Keys, caplog: pytest.LogCaptureFixture
) -> None:
    discovery = keys.discovery(ttl=3)
    await discovery.announce(nodes(7001)[0], "calculator", "calculator-0")
    key = encoded(f"{keys.prefix}calculator/calculator-0")
    await until(lambda: keys.server.call("kv/deleterange", key=key).get("deleted"))
    await until(lambda: keys.server.call("kv/range", key=key).get("kvs"))
    await discovery.withdraw(nodes(7001)[0])
    assert not keys.server.call("kv/range", key=key).get("kvs")  # it had the lease
    assert "deleted from etcd" in caplog.text


@pytest.mark.full
@pytest.mark.parametrize("failure", ["stop", "freeze"])
async def test_nodes_and_watchers_go_on_when_their_member_fails(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, failure: str
) -> None:
    monkeypatch.setattr("holon_actors.mesh.discovery.etcd.SILENCE_S", 600.0)
    monkeypatch.setattr("holon_actors.mesh.discovery.etcd.RENEWALS_PER_TTL", 100)
    monkeypatch.setattr("holon_actors.mesh.discovery.etcd_client.PROBE_S", 0.2)
    monkeypatch.setattr("holon_actors.mesh.discovery.etcd_client.TIMEOUT_S", 1.0)
    with start_cluster(tmp_path) as members:
        urls = [each.url for each in members]
        discovery, watcher = EtcdDiscovery(urls, ttl=30), Watcher(EtcdDiscovery(",".join(urls)))
        await discovery.announce(nodes(7001)[0], "calculator", "calculator-0")
        await watcher.knows(nodes(7001))
        coming = watcher.coming()
        getattr(members[0], failure)()
        later = EtcdDiscovery(urls, ttl=30)
        await later.announce(nodes(7002)[0], "calculator", "calculator-1")
        assert await coming == Change(nodes(7002))
        # Only a node that still renews its lease writes its key again.
        key = encoded("/holon/mesh/calculator/calculator-0")
        assert members[1].call("kv/deleterange", key=key)["deleted"]
        await watcher.knows(nodes(7002))
        await watcher.knows(nodes(7001, 7002))
        await discovery.withdraw(nodes(7001)[0])
        await later.withdraw(nodes(7002)[0])
        await watcher.knows([])
        await watcher.close()


@pytest.mark.full
async def test_the_certificates_of_the_command_line_reach_an_etcd_that_requires_them(
    tmp_path: Path,
) -> None:
    make_certificates(tmp_path)
    server = EtcdServer(tmp_path, certificates=tmp_path)
    ca, cert, key = (str(tmp_path / name) for name in ("ca.pem", "client.pem", "client.key"))
    (node,) = nodes(7001)
    try:
        without: Any = discovery_of(f"etcd:{server.url}", ca=ca)
        await without.announce(node, "calculator", "calculator-0")
        assert without.why_not_announced(node).startswith("not registered in etcd")
        await without.withdraw(node)
        discovery: Any = discovery_of(f"etcd:{server.url}", ca=ca, cert=cert, key=key)
        await discovery.announce(node, "calculator", "calculator-0")
        await until(lambda: discovery.why_not_announced(node) is None)
        watcher = Watcher(discovery)
        await watcher.knows([node])
        await watcher.close()
        await discovery.withdraw(node)
    finally:
        server.stop()


@pytest.mark.parametrize(
    ("url", "options"),
    [
        ("127.0.0.1:2379", {}),
        ("http://anna:secret@", {}),
        ("http://anna:secret@127.0.0.1:port", {}),
        ("http://127.0.0.1:2379,127.0.0.1:2380", {}),
        ("http://127.0.0.1:2379,https://127.0.0.1:2380", {}),
        ("http://anna:secret@127.0.0.1:2379,http://bob:secret@127.0.0.1:2380", {}),
        ([], {}),
        ("http://127.0.0.1:2379", {"ssl": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)}),
        ("http://127.0.0.1:2379", {"ttl": 0}),
        ("http://127.0.0.1:2379", {"prefix": ""}),
    ],
)
def test_malformed_settings_are_refused_at_once(url: str, options: dict[str, Any]) -> None:
    with pytest.raises(ConfigError, match="EtcdDiscovery") as refused:
        EtcdDiscovery(url, **options)
    assert "secret" not in str(refused.value)
