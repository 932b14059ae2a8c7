"""A real etcd for tests, on free loopback ports."""

from __future__ import annotations

import json
import os
import shutil
import signal
import ssl
import subprocess
import time
import urllib.request
from base64 import b64encode
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.support.services.server import kept_port

__all__ = ["EtcdServer", "start_cluster"]

START_S = 60.0


class EtcdServer:
    """One member. Skips the test where etcd is not installed.

    With `certificates`, a directory of `make_certificates`, clients need TLS and a certificate.
    `peers` are the URLs of all members, this one first: the caller then starts it.
    """

    def __init__(
        self,
        folder: Path,
        *options: str,
        certificates: Path | None = None,
        peers: Sequence[str] = (),
    ) -> None:
        if shutil.which("etcd") is None:
            objection = "etcd is not installed: apt-get install etcd-server"
            if os.environ.get("HOLON_REQUIRE_SERVICES") == "1":
                pytest.fail(objection)
            pytest.skip(objection)
        self._folder = folder
        client, peer = kept_port(self), kept_port(self)
        self.url = f"{'https' if certificates else 'http'}://127.0.0.1:{client}"
        peers = peers or [f"http://127.0.0.1:{peer}"]
        members = [f"n{each.rpartition(':')[2]}={each}" for each in peers]
        self._command = ["etcd", "--name", members[0].partition("=")[0], *options]
        self._command += ["--data-dir", str(folder / "data"), "--unsafe-no-fsync"]
        self._command += ["--initial-cluster", ",".join(members)]
        self._command += ["--listen-client-urls", self.url, "--advertise-client-urls", self.url]
        self._command += ["--listen-peer-urls", peers[0], "--initial-advertise-peer-urls", peers[0]]
        context = None
        if certificates:
            self._command += ["--client-cert-auth", f"--trusted-ca-file={certificates}/ca.pem"]
            self._command += [f"--cert-file={certificates}/server.pem"]
            self._command += [f"--key-file={certificates}/server.key"]
            context = ssl.create_default_context(cafile=certificates / "ca.pem")
            context.load_cert_chain(certificates / "client.pem", certificates / "client.key")
        self._opener = urllib.request.build_opener(  # straight to loopback
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
        )
        if len(peers) == 1:
            self.start()

    def start(self) -> None:
        """Start, or start again with the same data, and wait until it answers."""
        self.launch()
        self.wait()

    def launch(self) -> None:
        with (self._folder / "etcd.log").open("ab") as log:
            self._process = subprocess.Popen(self._command, stdout=log, stderr=log)

    def freeze(self) -> None:
        """Suspend the member. Its connections stay open."""
        self._process.send_signal(signal.SIGSTOP)

    def wait(self) -> None:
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
            with self._opener.open(f"{self.url}/health", timeout=2) as answer:
                return bool(json.load(answer)["health"] == "true")
        except OSError:
            return False

    def call(self, method: str, **request: Any) -> Any:
        """Make a request over the gateway."""
        data = json.dumps(request).encode()
        with self._opener.open(f"{self.url}/v3/{method}", data, timeout=30) as answer:
            return json.load(answer)

    def put(self, key: str, value: str) -> int:
        """Write a key. Returns the revision."""
        answer = self.call("kv/put", key=encoded(key), value=encoded(value))
        return int(answer["header"]["revision"])


@contextmanager
def start_cluster(folder: Path) -> Iterator[list[EtcdServer]]:
    """Run three members."""
    with ExitStack() as stack:
        peers = [f"http://127.0.0.1:{kept_port(stack)}" for _ in range(3)]
        members = []
        for number in range(3):
            (place := folder / str(number)).mkdir()
            members.append(EtcdServer(place, peers=peers[number:] + peers[:number]))
            members[-1].launch()
            stack.callback(members[-1].stop)
        for member in members:
            member.wait()
        yield members


def encoded(text: str) -> str:
    return b64encode(text.encode()).decode()
