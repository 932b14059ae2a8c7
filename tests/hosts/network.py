"""Hosts out of network namespaces, on one bridge. The bridge has a namespace as well, so no packet
leaves them, their addresses collide with no others, and deleting the namespaces deletes it all.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import uuid
from collections.abc import Sequence

NAMES = ("a", "b", "c")
HUB = "hub"  # the bridge's own host: what runs there reaches all others
PORT = 7400
_NET = "10.213.7"
_DEAF = """
table inet deaf_to_{number} {{
    chain incoming {{ type filter hook input priority 0; ip saddr {net}.{number} drop; }}
}}
"""
_CUT = """
table inet cut {
    chain incoming { type filter hook input priority 0; policy drop; iifname "lo" accept; }
    chain outgoing { type filter hook output priority 0; policy drop; oifname "lo" accept; }
}
"""
# This script waits for a line or the end of its input, so it also runs if pytest is killed.
_CLEAN_UP = """
read _
for namespace; do
    [ -e "/run/netns/$namespace" ] || continue
    ip netns pids "$namespace" | xargs --no-run-if-empty sh -c 'kill -KILL "$@"' sh 2>/dev/null
    ip netns del "$namespace" || failed=1
done
exit ${failed:-0}
"""


def missing() -> str | None:
    """What it takes to have hosts, and is not here."""
    if os.geteuid() != 0:
        return "network namespaces take root"
    programs = [program for program in ("ip", "nft") if shutil.which(program) is None]
    return f"not installed: {', '.join(programs)}" if programs else None


def refused() -> str | None:
    """Why this machine does not let root make namespaces, if so."""
    probe = f"holon-{uuid.uuid4().hex[:8]}-probe"
    made = subprocess.run(
        ["ip", "netns", "add", probe],
        capture_output=True,
        text=True,
        check=False,
    )
    if made.returncode:
        return made.stderr.strip()
    _run("ip", "netns", "del", probe)
    return None


class Network:
    """Some hosts and the bridge between them. `close` removes them, and kills their processes."""

    def __init__(self, names: Sequence[str] = NAMES) -> None:
        self._names = names
        self._prefix = f"holon-{uuid.uuid4().hex[:8]}"
        self._cleaner: subprocess.Popen[bytes] | None = None

    def host(self, name: str) -> str:
        """The namespace of a host."""
        return f"{self._prefix}-{name}"

    def command(self, name: str) -> tuple[str, ...]:
        """In front of a command, it runs it on a host."""
        return ("ip", "netns", "exec", self.host(name))

    def address(self, name: str) -> str:
        """The IP address of a host."""
        return f"{_NET}.{self._names.index(name) + 1}"

    def endpoint(self, name: str) -> str:
        """Where the node on a host listens."""
        return f"{self.address(name)}:{PORT}"

    def build(self) -> None:
        self._cleaner = subprocess.Popen(
            ["sh", "-c", _CLEAN_UP, "sh", *map(self.host, (*self._names, HUB))],
            stdin=subprocess.PIPE,
            start_new_session=True,  # A signal to the group of pytest must not reach it.
        )
        hub = self._namespace(HUB)
        _run("ip", "-n", hub, "link", "add", "bridge", "type", "bridge")
        _run("ip", "-n", hub, "address", "add", f"{_NET}.254/24", "dev", "bridge")
        for device in ("bridge", "lo"):
            _run("ip", "-n", hub, "link", "set", device, "up")
        for number, name in enumerate(self._names, 1):
            host, port = self._namespace(name), f"port{number}"
            peer = ("type", "veth", "peer", "name", "eth0", "netns", host)
            _run("ip", "-n", hub, "link", "add", port, *peer)
            _run("ip", "-n", hub, "link", "set", port, "master", "bridge", "up")
            _run("ip", "-n", host, "address", "add", f"{_NET}.{number}/24", "dev", "eth0")
            for device in ("eth0", "lo"):
                _run("ip", "-n", host, "link", "set", device, "up")

    def _namespace(self, name: str) -> str:
        host = self.host(name)
        _run("ip", "netns", "add", host)
        return host

    def cut(self, name: str) -> None:
        """Nothing reaches this host, and nothing leaves it."""
        _run(*self.command(name), "nft", "-f", "-", stdin=_CUT)

    def deafen(self, name: str, other: str) -> None:
        """Nothing from `other` reaches this host; what this one says reaches `other`."""
        deaf = _DEAF.format(net=_NET, number=self._names.index(other) + 1)
        _run(*self.command(name), "nft", "-f", "-", stdin=deaf)

    def heal(self, name: str) -> None:
        """This host is neither cut off nor deaf any more."""
        _run(*self.command(name), "nft", "flush", "ruleset")

    def limit(self, name: str, mbit: float) -> None:
        """Limit the rate of this host's link, in both directions."""
        bucket = ("root", "tbf", "rate", f"{mbit}mbit", "burst", "16kb", "latency", "200ms")
        for host, device in ((name, "eth0"), (HUB, f"port{self._names.index(name) + 1}")):
            _run(*self.command(host), "tc", "qdisc", "replace", "dev", device, *bucket)

    def received_bytes(self, name: str) -> int:
        """How much has reached this host, with the headers of TCP."""
        (link,) = json.loads(_run("ip", "-n", self.host(name), "-s", "-j", "link", "show", "eth0"))
        return link["stats64"]["rx"]["bytes"]

    def close(self) -> None:
        if self._cleaner is not None:
            self._cleaner.communicate(b"\n")
            assert self._cleaner.returncode == 0, f"a namespace {self._prefix}-* is left"


def _run(*command: str, stdin: str = "") -> str:
    return subprocess.run(command, input=stdin, text=True, check=True, capture_output=True).stdout
