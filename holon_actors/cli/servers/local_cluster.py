"""Clusters of this user on this machine: a coordinator and its workers, as background processes.

A cluster has a folder below the runtime folder, with the output of its processes and a file that
lists them. The operating system uses process numbers again, so the start time of a process is
compared too.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, dataclass
from typing import Any

import psutil

from holon_actors.actors.admin.runtime_folder import runtime_folder
from holon_actors.cli.errors import ClusterNotFound, ClusterNotStarted
from holon_actors.cli.options.configuration import VARIABLES

__all__ = ["LocalCluster", "Member"]

_POLL_S = 0.05
_KILLED_S = 10.0
_NAME = re.compile(r"[A-Za-z0-9][\w.-]*")
_STATE = "cluster.json"


@dataclass(frozen=True)
class Member:
    """A process of a cluster."""

    name: str  # "coordinator", or "worker-1" and so on
    pid: int
    began_at: float  # as the operating system has it

    @property
    def lives(self) -> bool:
        """True while the process runs."""
        return self._process() is not None

    def _process(self) -> psutil.Process | None:
        try:
            process = psutil.Process(self.pid)
            same = process.create_time() == self.began_at
            return process if same and process.status() != psutil.STATUS_ZOMBIE else None
        except psutil.Error:
            return None

    def end(self, *, kill: bool = False) -> None:
        """Ask the process to end, or end it."""
        process = self._process()
        if process is None:
            return
        try:
            process.kill() if kill else process.terminate()
        except psutil.NoSuchProcess:
            pass  # it has ended by itself


class LocalCluster:
    """A coordinator and its workers on this machine."""

    def __init__(self, name: str) -> None:
        """Raises `ClusterNotFound` for a name that is none, and `RuntimeFolderRefused`."""
        if not _NAME.fullmatch(name):
            raise ClusterNotFound(f"{name!r} is not a valid cluster name: use letters and digits")
        self.name = name
        self.folder = runtime_folder(create=True) / "clusters" / name
        self.address = ""
        self.members: list[Member] = []

    @classmethod
    def find(cls, name: str) -> LocalCluster:
        """Return the cluster that was started under a name. Raises `ClusterNotFound`."""
        cluster = cls(name)
        if not cluster._read():
            raise ClusterNotFound(f"no cluster {name!r} on this machine: see holon cluster up")
        return cluster

    def _read(self) -> bool:
        try:
            found = json.loads((self.folder / _STATE).read_text())
        except (OSError, ValueError):
            return False
        self.address = found["address"]
        self.members = [Member(**each) for each in found["members"]]
        return True

    def _write(self) -> None:
        found = {"address": self.address, "members": [asdict(each) for each in self.members]}
        draft = self.folder / f"{_STATE}.tmp"
        draft.write_text(json.dumps(found))
        draft.replace(self.folder / _STATE)

    # --- start ---

    def start(
        self, target: str, bind: str, workers: int, options: Sequence[str], timeout_s: float
    ) -> None:
        """Start a coordinator, and workers for the flows of `target`. Raises
        `ClusterNotStarted`.
        """
        if self._read() and any(member.lives for member in self.members):
            text = f"cluster {self.name!r} is already running at {self.address}"
            raise ClusterNotStarted(f"{text}: stop it with holon cluster down")
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir(mode=0o700, parents=True)
        self.members = []
        until = time.monotonic() + timeout_s
        try:
            patient = ("--drain-timeout", "24h")  # `stop` has a limit of its own
            self._spawn("coordinator", "coordinator", "--bind", bind, *patient)
            self.address = self._wait_said(self.members[0], until)["address"]
            for number in range(1, workers + 1):
                name = f"worker-{number}"
                to_join = ("--join", self.address, "--name", name)
                self._spawn(name, "worker", target, *to_join, *options)
            for member in self.members[1:]:
                self._wait_said(member, until)
        except BaseException:
            self.stop(0.0)
            raise

    def _spawn(self, name: str, *args: str) -> None:
        ours = frozenset(VARIABLES.values())  # they are meant for servers that are started by hand
        environment = {key: value for key, value in os.environ.items() if key not in ours}
        with (
            (self.folder / f"{name}.out").open("wb") as output,
            (self.folder / f"{name}.log").open("wb") as log,
        ):
            process = subprocess.Popen(  # noqa: S603  # this command itself
                [sys.executable, "-m", "holon_actors.cli", *args, "--json"],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=log,
                env=environment,
                start_new_session=True,
            )
        began_at = psutil.Process(process.pid).create_time()
        process.returncode = 0  # it outlives this command, and nobody waits for it
        self.members.append(Member(name, process.pid, began_at))
        self._write()

    def _wait_said(self, member: Member, until: float) -> dict[str, Any]:
        """Return what a process prints once it has started. Raises `ClusterNotStarted`."""
        output = self.folder / f"{member.name}.out"
        while True:
            lived = member.lives
            line, newline, _ = output.read_text().partition("\n")
            if newline:
                said: dict[str, Any] = json.loads(line)
                return said
            if not lived:
                raise ClusterNotStarted(f"{member.name} failed to start: {self._why(member)}")
            if time.monotonic() > until:
                raise ClusterNotStarted(f"{member.name} did not start before the timeout")
            time.sleep(_POLL_S)

    def _why(self, member: Member) -> str:
        """Return the error that a process has ended with."""
        lines = (self.folder / f"{member.name}.log").read_text(errors="replace").splitlines()
        last = lines[-1] if lines else "the process printed nothing"
        try:
            return str(json.loads(last)["error"]["message"])
        except (ValueError, TypeError, KeyError):
            return last

    # --- end ---

    def stop(self, timeout_s: float) -> list[Member]:
        """End all processes. Returns those that had to be killed.

        The coordinator ends first and has `timeout_s` seconds for its jobs, as these need the
        workers.
        """
        killed = list(_ended(self.members[:1], timeout_s))
        killed += _ended(self.members[1:], _KILLED_S if timeout_s else 0.0)
        shutil.rmtree(self.folder, ignore_errors=True)
        return killed


def _ended(members: Iterable[Member], timeout_s: float) -> Iterator[Member]:
    """End processes, and yield those that had to be killed."""
    left = [member for member in members if member.lives]
    for member in left:
        member.end()
    _wait_ended(left, timeout_s)
    for member in left:
        if member.lives:
            member.end(kill=True)
            yield member
    _wait_ended(left, _KILLED_S)


def _wait_ended(members: list[Member], timeout_s: float) -> None:
    until = time.monotonic() + timeout_s
    while any(member.lives for member in members) and time.monotonic() < until:
        time.sleep(_POLL_S)
