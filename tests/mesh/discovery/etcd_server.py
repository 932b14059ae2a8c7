"""A real etcd for tests, on free loopback ports."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import time
import urllib.request
from base64 import b64encode
from pathlib import Path
from typing import Any

import pytest

from tests.support.ports import free_ports

__all__ = ["EtcdServer"]

START_S = 60.0
_OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))  # straight to loopback


class EtcdServer:
    """One member. Skips the test where etcd is not installed."""

    def __init__(self, folder: Path) -> None:
        if shutil.which("etcd") is None:
            objection = "etcd is not installed: apt-get install etcd-server"
            if os.environ.get("HOLON_REQUIRE_SERVICES") == "1":
                pytest.fail(objection)
            pytest.skip(objection)
        self._folder = folder
        client, peer = free_ports(2)
        self.url = f"http://127.0.0.1:{client}"
        peer_url = f"http://127.0.0.1:{peer}"
        self._command = ["etcd", "--name", "n", "--data-dir", str(folder / "data")]
        self._command += ["--unsafe-no-fsync", "--initial-cluster", f"n={peer_url}"]
        self._command += ["--listen-client-urls", self.url, "--advertise-client-urls", self.url]
        self._command += ["--listen-peer-urls", peer_url, "--initial-advertise-peer-urls", peer_url]
        self.start()

    def start(self) -> None:
        """Start, or start again with the same data, and wait until it answers."""
        with (self._folder / "etcd.log").open("ab") as log:
            self._process = subprocess.Popen(self._command, stdout=log, stderr=log)
        deadline = time.monotonic() + START_S
        while not self._healthy():
            if self._process.poll() is not None or time.monotonic() > deadline:
                self.stop()
                log_text = (self._folder / "etcd.log").read_text()
                raise RuntimeError(f"etcd did not start:\n{log_text[-4000:]}")
            time.sleep(0.05)

    def stop(self) -> None:
        self._process.kill()
        self._process.wait()

    def _healthy(self) -> bool:
        try:
            with _OPENER.open(f"{self.url}/health", timeout=2) as answer:
                return bool(json.load(answer)["health"] == "true")
        except OSError:
            return False

    def call(self, method: str, **request: Any) -> Any:
        """Make a request over the gateway."""
        data = json.dumps(request).encode()
        with _OPENER.open(f"{self.url}/v3/{method}", data, timeout=30) as answer:
            return json.load(answer)

    def put(self, key: str, value: str) -> int:
        """Write a key. Returns the revision."""
        answer = self.call("kv/put", key=encoded(key), value=encoded(value))
        return int(answer["header"]["revision"])


def encoded(text: str) -> str:
    return b64encode(text.encode()).decode()
