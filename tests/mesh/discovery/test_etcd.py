"""Nodes in a real etcd."""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Iterable, Iterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from holon_actors import ConfigError
from holon_actors.mesh import Change, EtcdDiscovery, NodeAddress
from holon_actors.mesh.discovery.node_facts import facts_of
from tests.mesh.discovery.conformance import Announcing, Remote, RemoteSource, Watcher, nodes
from tests.mesh.discovery.etcd_server import EtcdServer, encoded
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


@pytest.mark.parametrize(
    ("url", "options"),
    [
        ("127.0.0.1:2379", {}),
        ("http://anna:secret@", {}),
        ("http://anna:secret@127.0.0.1:port", {}),
        ("http://127.0.0.1:2379", {"ttl": 0}),
        ("http://127.0.0.1:2379", {"prefix": ""}),
    ],
)
def test_malformed_settings_are_refused_at_once(url: str, options: dict[str, Any]) -> None:
    with pytest.raises(ConfigError, match="EtcdDiscovery") as refused:
        EtcdDiscovery(url, **options)
    assert "secret" not in str(refused.value)
