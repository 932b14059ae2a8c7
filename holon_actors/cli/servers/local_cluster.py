"""Clusters of this user on this machine: a coordinator and its workers, as background processes.

A cluster has a directory below the runtime directory, with the output of its processes and a file
that lists them. The operating system reuses process ids, so a process must also have the recorded
start time. That time moves when the system clock is set: the process must then have its log file
open.
"""

from __future__ import annotations

import fcntl
import json
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

import psutil

from holon_actors.actors.admin.runtime_folder import folders_elsewhere, runtime_folder
from holon_actors.cli.errors import ClusterNotFound, ClusterNotStarted
from holon_actors.cli.options.configuration import VARIABLES
from holon_actors.cli.options.dashboard import DashboardOptions

_POLL_S = 0.05
_STDERR = 2
_KILLED_S = 10.0
_NAME = re.compile(r"[A-Za-z0-9][\w.-]*")
_TOKENS = VARIABLES["--tokens"]
_CLUSTERS = "clusters"
_STATE = "cluster.json"
_ANNOUNCEMENT = re.compile(r'\{"(worker|address)": .*\}\n')  # a flow file may print, too
_NO_DRAIN_LIMIT = ("--drain-timeout", "3650d")  # `stop` has its own limit, `restart` wants none
_RETIRED_S = 3.0  # how long `restart` waits for the old workers, which exit by themselves


@dataclass(frozen=True)
class ClusterProcess:
    """A process of a cluster."""

    name: str  # "coordinator", or "worker-1" and so on
    pid: int
    began_at: float  # as the operating system has it
    log: Path | None = None  # its stderr
    is_draining: bool = False  # it has got its signal, and a second one would kill it

    @property
    def lives(self) -> bool:
        """True while the process runs."""
        return self._process() is not None

    def _process(self) -> psutil.Process | None:
        try:
            process = psutil.Process(self.pid)
            same = process.create_time() == self.began_at or self._has_log_open(process)
            return process if same and process.status() != psutil.STATUS_ZOMBIE else None
        except psutil.Error:
            return None

    def _has_log_open(self, process: psutil.Process) -> bool:
        if self.log is None:
            return False
        path = str(self.log.resolve())
        return any(file.fd == _STDERR and file.path == path for file in process.open_files())

    def end(self, *, kill: bool = False) -> None:
        """Ask the process to end, or end it."""
        process = self._process()
        if process is None or (self.is_draining and not kill):
            return
        try:
            process.kill() if kill else process.terminate()
        except psutil.NoSuchProcess:
            pass  # it has ended by itself


@dataclass(frozen=True)
class _Launch:
    """How the workers of a cluster are started."""

    python: str
    directory: str
    arguments: list[str]  # of `holon worker`, without --join and --name
    workers: int

    @classmethod
    def of_command(cls, command: list[str], directory: str, workers: int) -> _Launch:
        """Read the command line that version 0.1 has given a worker."""
        target, *rest = command[command.index("worker") + 1 :]
        return cls(command[0], directory, [target, *rest[rest.index("--name") + 2 : -1]], workers)


class LocalCluster:
    """A coordinator and its workers on this machine."""

    def __init__(self, name: str) -> None:
        """Raises `ClusterNotFound` for a name that is none, and `RuntimeFolderRefused`."""
        if not _NAME.fullmatch(name):
            raise ClusterNotFound(f"{name!r} is not a valid cluster name: use letters and digits")
        self.name = name
        self.folder = runtime_folder(create=True) / _CLUSTERS / name
        self.address = ""
        self.dashboard = ""  # its URL, if the coordinator serves one
        self.members: list[ClusterProcess] = []
        self._launch: _Launch | None = None  # None in a file of version 0.1

    @classmethod
    def find(cls, name: str) -> LocalCluster:
        """Return the cluster that was started under a name. Raises `ClusterNotFound`."""
        cluster = cls(name)
        elsewhere = (folder / _CLUSTERS / name for folder in folders_elsewhere())
        for folder in (cluster.folder, *elsewhere):
            cluster.folder = folder
            if cluster._read():
                return cluster
        raise ClusterNotFound(f"no cluster {name!r} on this machine: see holon cluster up")

    def _read(self) -> bool:
        try:
            found = json.loads((self.folder / _STATE).read_text())
        except (OSError, ValueError):
            return False
        self.address, self.dashboard = found["address"], found.get("dashboard", "")
        self._launch = found.get("launch") and _Launch(**found["launch"])
        draining = found.get("draining", ())
        members = (
            ClusterProcess(
                **each, log=self._log_of(each["name"]), is_draining=each["name"] in draining
            )
            for each in found["members"]
        )
        self.members = [each for each in members if not each.is_draining or each.lives]
        return True

    def _write(self) -> None:
        found = {
            "address": self.address,
            "dashboard": self.dashboard,
            "members": [
                {"name": each.name, "pid": each.pid, "began_at": each.began_at}
                for each in self.members
            ],
            "draining": [each.name for each in self.members if each.is_draining],
            "launch": self._launch and asdict(self._launch),
        }
        draft = self.folder / f"{_STATE}.tmp"
        draft.write_text(json.dumps(found))
        draft.replace(self.folder / _STATE)

    def _log_of(self, name: str) -> Path:
        return self.folder / f"{name}.log"

    @contextmanager
    def _locked(self) -> Iterator[None]:
        """Wait for other commands that change the cluster, and keep them out during the block."""
        self.folder.parent.mkdir(mode=0o700, exist_ok=True)
        with (self.folder.parent / f".{self.name}.lock").open("wb") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield

    # --- start ---

    def start(
        self,
        coordinator: Sequence[str],
        worker: Sequence[str],
        workers: int,
        timeout_s: float,
        dashboard: DashboardOptions | None = None,
    ) -> None:
        """Start a coordinator and workers, with these arguments for their commands. Raises
        `ClusterNotStarted`, and the errors of `DashboardOptions.check`.
        """
        with self._locked():
            if self._read() and any(member.lives for member in self.members):
                text = f"cluster {self.name!r} is already running at {self.address}"
                raise ClusterNotStarted(f"{text}: stop it with holon cluster down")
            own: dict[str, str] = {}
            if dashboard is not None:
                dashboard.check()
                coordinator = [*coordinator, f"--dashboard={dashboard.port}"]
                if dashboard.tokens:  # other users can read a command line
                    coordinator.append("--control")
                    own[_TOKENS] = ",".join(dashboard.tokens)
            shutil.rmtree(self.folder, ignore_errors=True)
            self.folder.mkdir(mode=0o700)
            self.members = []
            self._launch = _Launch(sys.executable, str(Path.cwd()), list(worker), workers)
            ours = frozenset(VARIABLES.values())  # for servers that are started by hand
            environment = {key: value for key, value in os.environ.items() if key not in ours}
            if dashboard is not None:
                environment["HOLON_ATTACH"] = "1"  # so that it shows the workers, too
            until = time.monotonic() + timeout_s
            try:
                self._spawn("coordinator", ["coordinator", *coordinator], environment | own)
                said = self._wait_for_start(self.members[0], until)
                self.address, self.dashboard = said["address"], said.get("dashboard", "")
                self._start_workers(environment, until)
            except BaseException:
                self._stop(0.0)
                raise

    def _start_workers(self, environment: Mapping[str, str], until: float) -> None:
        """Add a full set of workers, with names that none has had."""
        assert self._launch is not None
        before = len(self.members)
        numbers = (int(log.stem.partition("-")[2]) for log in self.folder.glob("worker-*[0-9].log"))
        first = max(numbers, default=0) + 1
        for number in range(first, first + self._launch.workers):
            name = f"worker-{number}"
            to_join = ("--join", self.address, "--name", name)
            self._spawn(name, ["worker", *self._launch.arguments, *to_join], environment)
        for member in self.members[before:]:
            self._wait_for_start(member, until)

    def _spawn(self, name: str, args: Sequence[str], environment: Mapping[str, str]) -> None:
        assert self._launch is not None
        with (
            (self.folder / f"{name}.out").open("wb") as output,
            self._log_of(name).open("wb") as log,
        ):
            try:
                process = subprocess.Popen(  # noqa: S603  # this command itself
                    [
                        self._launch.python,
                        "-m",
                        "holon_actors.cli",
                        *args,
                        *_NO_DRAIN_LIMIT,
                        "--json",
                    ],
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=log,
                    cwd=self._launch.directory,
                    env=environment,
                    start_new_session=True,
                )
            except OSError as error:
                raise ClusterNotStarted(f"{name} failed to start: {error}") from error
        began_at = psutil.Process(process.pid).create_time()
        process.returncode = 0  # it outlives this command, and nothing waits for it
        self.members.append(ClusterProcess(name, process.pid, began_at, self._log_of(name)))
        self._write()

    def _wait_for_start(self, member: ClusterProcess, until: float) -> dict[str, Any]:
        """Return what a process prints once it has started. Raises `ClusterNotStarted`."""
        output = self.folder / f"{member.name}.out"
        while True:
            lived = member.lives
            found = _ANNOUNCEMENT.search(output.read_text(errors="replace"))
            if found:
                said: dict[str, Any] = json.loads(found[0])
                return said
            if not lived:
                raise ClusterNotStarted(f"{member.name} failed to start: {self._why(member)}")
            if time.monotonic() > until:
                raise ClusterNotStarted(f"{member.name} did not start before the timeout")
            time.sleep(_POLL_S)

    def _why(self, member: ClusterProcess) -> str:
        """Return the error that a process has ended with."""
        lines = self._log_of(member.name).read_text(errors="replace").splitlines()
        last = lines[-1] if lines else "the process printed nothing"
        try:
            return str(json.loads(last)["error"]["message"])
        except (ValueError, TypeError, KeyError):
            return last

    # --- restart ---

    def restart(self, timeout_s: float) -> list[ClusterProcess]:
        """Start new workers, and only then let the old ones drain. Returns the new ones. Raises
        `ClusterNotStarted`; the old workers keep running then.
        """
        with self._locked():
            environment = self._environment()
            self._launch = self._launch or self._launch_of_running()
            before = len(self.members)
            try:
                self._start_workers(environment, time.monotonic() + timeout_s)
            except BaseException as error:
                self._retire(self.members[before:])  # some may have started, and have tasks
                if isinstance(error, ClusterNotStarted):
                    raise ClusterNotStarted(f"{error}; the old workers keep running") from error
                raise
            started = self.members[before:]
            self._retire(self.members[1:before])
            return started

    def _environment(self) -> dict[str, str]:
        """Return the environment of `up`. It may have secrets, so only the coordinator keeps it."""
        process = self.members[0]._process() if self._read() and self.members else None
        if process is None:
            text = f"the coordinator of cluster {self.name!r} is not running"
            raise ClusterNotStarted(f"{text}: use holon cluster down, and then holon cluster up")
        return {name: value for name, value in process.environ().items() if name != _TOKENS}

    def _launch_of_running(self) -> _Launch:
        """Return how version 0.1 has started the workers, from the command line of one."""
        for member in self.members[1:]:
            if (process := member._process()) is not None:
                return _Launch.of_command(process.cmdline(), process.cwd(), len(self.members) - 1)
        text = f"cluster {self.name!r} was started by an earlier version, and has no workers left"
        raise ClusterNotStarted(f"{text}: use holon cluster down, and then holon cluster up")

    def _retire(self, workers: list[ClusterProcess]) -> None:
        """Let workers finish their tasks and exit, however long that takes."""
        for worker in workers:
            worker.end()
        self.members = [
            replace(each, is_draining=True) if each in workers else each for each in self.members
        ]
        self._write()
        _wait_ended([each for each in workers if not each.is_draining], _RETIRED_S)
        self._read()
        self._write()

    # --- end ---

    def stop(self, timeout_s: float) -> list[ClusterProcess]:
        """End all processes. Returns those that had to be killed.

        The coordinator ends first and has `timeout_s` seconds for its jobs, as these need the
        workers.
        """
        with self._locked():
            self._read()
            return self._stop(timeout_s)

    def _stop(self, timeout_s: float) -> list[ClusterProcess]:
        killed = list(_ended(self.members[:1], timeout_s))
        killed += _ended(self.members[1:], _KILLED_S if timeout_s else 0.0)
        shutil.rmtree(self.folder, ignore_errors=True)
        return killed


def _ended(members: Iterable[ClusterProcess], timeout_s: float) -> Iterator[ClusterProcess]:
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


def _wait_ended(members: list[ClusterProcess], timeout_s: float) -> None:
    until = time.monotonic() + timeout_s
    while any(member.lives for member in members) and time.monotonic() < until:
        time.sleep(_POLL_S)
