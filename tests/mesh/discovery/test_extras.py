"""Packages that only some discoveries need."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable

import pytest

from holon_actors import MissingExtra
from holon_actors.mesh import ConsulDiscovery, DnsDiscovery, EtcdDiscovery, ZeroconfDiscovery

ROOM = "holon_actors.mesh.discovery"


@pytest.mark.parametrize(
    ("make", "extra", "client", "package"),
    [
        (lambda: DnsDiscovery("a.test"), "mesh", "dns_client", "dns"),
        (ZeroconfDiscovery, "mesh", "zeroconf_client", "zeroconf"),
        (lambda: EtcdDiscovery("http://127.0.0.1:1"), "http", "http_client", "aiohttp"),
        (lambda: ConsulDiscovery("http://127.0.0.1:1"), "http", "http_client", "aiohttp"),
    ],
    ids=["dns", "zeroconf", "etcd", "consul"],
)
def test_a_missing_package_is_reported_at_once_with_its_extra(
    monkeypatch: pytest.MonkeyPatch,
    make: Callable[[], object],
    extra: str,
    client: str,
    package: str,
) -> None:
    monkeypatch.delitem(sys.modules, f"{ROOM}.{client}", raising=False)
    monkeypatch.delattr(f"{ROOM}.{client}", raising=False)
    for name in [package, *(name for name in sys.modules if name.startswith(f"{package}."))]:
        monkeypatch.setitem(sys.modules, name, None)
    with pytest.raises(MissingExtra, match=rf"Discovery needs.*holon-actors\[{extra}\]"):
        make()


@pytest.mark.system
def test_importing_the_mesh_loads_no_extra() -> None:
    code = (
        "import sys, holon_actors.mesh\n"
        "print([name for name in ('aiohttp', 'dns', 'zeroconf') if name in sys.modules])"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"
