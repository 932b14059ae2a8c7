"""Clusters of this user on this machine: a coordinator and its workers, as background processes.

A cluster has a directory below the runtime directory, with the output of its processes and a file
that lists them. A worker is *draining* while it finishes its tasks after SIGTERM. The coordinator
replaces any other worker that exits, see `worker_supervisor`.
"""

from __future__ import annotations

import json
import math
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

import psutil

from holon_actors.actors.admin.runtime_folder import folders_elsewhere, runtime_folder
from holon_actors.cli.errors import ClusterNotFound, ClusterNotStarted
from holon_actors.cli.options.configuration import VARIABLES
from holon_actors.cli.options.dashboard import DashboardOptions
from holon_actors.cli.servers.cluster_process import (
    KILLED_S,
    POLL_S,
    ClusterProcess,
    end_all,
    wait_ended,
)
from holon_actors.util.posix import IS_POSIX

if IS_POSIX:
    import fcntl

COORDINATOR = "coordinator"  # the name of that process
_NAME = re.compile(r"[A-Za-z0-9][\w.-]*")
_TOKENS = VARIABLES["--tokens"]
_CLUSTERS = "clusters"
_STATE = "cluster.json"
# The line that a process prints once it has started. A flow file may print other lines.
_ANNOUNCEMENT = re.compile(r'\{"(worker|address)": .*\}\n')
# The processes get no drain timeout of their own: `stop` enforces its own limit, and `restart` lets
# old workers take any time.
_NO_DRAIN_LIMIT = ("--drain-timeout", "3650d")
_RETIRED_S = 3.0  # how long `restart` waits for the old workers, which exit by themselves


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
        # The user's options are between `--name NAME` and the last argument.
        options = rest[rest.index("--name") + 2 : -1]
        return cls(command[0], directory, [target, *options], workers)


class LocalCluster:
    """A coordinator and its workers on this machine."""

    def __init__(self, name: str) -> None:
        """Raises `ClusterNotFound` for an invalid name, and `RuntimeFolderRefused`."""
        if not _NAME.fullmatch(name):
            raise ClusterNotFound(f"{name!r} is not a valid cluster name: use letters and digits")
        self.name = name
        self.folder = runtime_folder(create=True) / _CLUSTERS / name
        self.address = ""
        self.dashboard = ""  # the URL of the dashboard, if the coordinator serves one
        self.coordinator: ClusterProcess | None = None  # None until it is launched
        self.workers: list[ClusterProcess] = []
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

    @property
    def members(self) -> list[ClusterProcess]:
        """All processes, with the coordinator first."""
        return [self.coordinator, *self.workers] if self.coordinator else [*self.workers]

    def _add(self, member: ClusterProcess) -> None:
        """Add a process to this object, and not yet to the state file."""
        if member.name == COORDINATOR:
            self.coordinator = member
        else:
            self.workers.append(member)

    def _read(self) -> bool:
        """Load the cluster's state file. Returns False if it is missing or unreadable."""
        try:
            state = json.loads((self.folder / _STATE).read_text())
        except (OSError, ValueError):
            return False
        self.address = state["address"]
        self.dashboard = state.get("dashboard", "")
        launch = state.get("launch")
        self._launch = _Launch(**launch) if launch else None
        draining = state.get("draining", ())
        self.coordinator = None
        self.workers = []
        for entry in state["members"]:
            name = entry["name"]
            member = ClusterProcess(**entry, log=self._log_of(name), is_draining=name in draining)
            if not member.is_draining or member.lives:
                self._add(member)
        return True

    def _write(self) -> None:
        state = {
            "address": self.address,
            "dashboard": self.dashboard,
            "members": [
                {"name": member.name, "pid": member.pid, "began_at": member.began_at}
                for member in self.members
            ],
            "draining": [member.name for member in self.members if member.is_draining],
            "launch": None if self._launch is None else asdict(self._launch),
        }
        draft = self.folder / f"{_STATE}.tmp"
        draft.write_text(json.dumps(state))
        draft.replace(self.folder / _STATE)

    @property
    def is_led_by_this_process(self) -> bool:
        """True in the cluster's coordinator."""
        return self.coordinator is not None and self.coordinator.pid == os.getpid()

    def restore(self) -> None:
        """Write the state file again, after a logout or a cleanup has removed it. A cluster that
        has taken the name meanwhile is left alone. Raises `OSError` and `RuntimeFolderRefused`.
        """
        self.folder = runtime_folder(create=True) / _CLUSTERS / self.name
        with self._locked():
            if not (self.folder / _STATE).exists():
                self.folder.mkdir(mode=0o700, exist_ok=True)
                self._write()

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
        *,
        variables: Mapping[str, str],
    ) -> None:
        """Start a coordinator and workers, with these arguments for their commands and these
        additional environment variables. Raises `ClusterNotStarted`, and the errors of
        `DashboardOptions.check`.
        """
        with self._locked():
            if self._read() and any(member.lives for member in self.members):
                text = f"cluster {self.name!r} is already running at {self.address}"
                raise ClusterNotStarted(f"{text}: stop it with holon cluster down")

            coordinator = [*coordinator, f"--supervise={self.name}"]
            coordinator_only: dict[str, str] = {}  # environment variables
            if dashboard is not None:
                dashboard.check()
                coordinator = [*coordinator, f"--dashboard={dashboard.port}"]
                # The tokens go into the environment, because other users can read a command line.
                if dashboard.tokens:
                    coordinator.append("--control")
                    coordinator_only[_TOKENS] = ",".join(dashboard.tokens)

            shutil.rmtree(self.folder, ignore_errors=True)
            self.folder.mkdir(mode=0o700)
            self.coordinator = None
            self.workers = []
            self._launch = _Launch(sys.executable, str(Path.cwd()), list(worker), workers)
            # Variables such as HOLON_BIND are meant for servers that are started by hand.
            option_variables = frozenset(VARIABLES.values())
            environment = {
                key: value for key, value in os.environ.items() if key not in option_variables
            }
            environment.update(variables)
            if dashboard is not None:
                environment["HOLON_ATTACH"] = "1"  # lets the dashboard show the workers, too

            deadline = time.monotonic() + timeout_s
            try:
                process = self._spawn(
                    COORDINATOR, ["coordinator", *coordinator], environment | coordinator_only
                )
                announcement = self.wait_for_start(process, deadline)
                self.address = announcement["address"]
                self.dashboard = announcement.get("dashboard", "")
                self._start_workers(environment, deadline)
            except BaseException:
                self._stop(0.0)
                raise

    def _start_workers(self, environment: Mapping[str, str], deadline: float) -> None:
        """Add a full set of workers, with numbers that no earlier worker has had."""
        assert self._launch is not None
        old_count = len(self.workers)
        for _ in range(self._launch.workers):
            self._spawn_worker(self._new_worker_name(), environment)
        for member in self.workers[old_count:]:
            self.wait_for_start(member, deadline)

    def _new_worker_name(self) -> str:
        logs = self.folder.glob("worker-*[0-9].log")
        names = [log.stem for log in logs]
        names += [worker.name for worker in self.workers]  # Their logs may have been removed.
        numbers = [int(name.removeprefix("worker-")) for name in names]
        return f"worker-{max(numbers, default=0) + 1}"

    def _spawn_worker(self, name: str, environment: Mapping[str, str]) -> ClusterProcess:
        assert self._launch is not None
        to_join = ("--join", self.address, "--name", name)
        return self._spawn(name, ["worker", *self._launch.arguments, *to_join], environment)

    def _spawn(
        self, name: str, args: Sequence[str], environment: Mapping[str, str]
    ) -> ClusterProcess:
        assert self._launch is not None
        with (
            (self.folder / f"{name}.out").open("wb") as output,
            self._log_of(name).open("wb") as log,
        ):
            try:
                process = subprocess.Popen(  # noqa: S603  # runs `holon` itself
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
        member = ClusterProcess(name, process.pid, began_at, self._log_of(name))
        self._add(member)
        try:
            self._write()
        except OSError:
            # `holon cluster down` would not find a process that is not recorded.
            process.kill()
            process.wait()
            raise
        # The process outlives this command. A return code keeps `Popen` from warning about that.
        process.returncode = 0
        return member

    def wait_for_start(self, member: ClusterProcess, deadline: float = math.inf) -> dict[str, Any]:
        """Return what a process prints once it has started. Raises `ClusterNotStarted`."""
        while True:
            # Check this before reading, so that the last output of a process that has ended is not
            # missed.
            was_alive = member.lives
            announcement = self._announcement_of(member)
            if announcement is not None:
                return announcement
            if not was_alive:
                raise ClusterNotStarted(f"{member.name} failed to start: {self._why(member)}")
            if time.monotonic() > deadline:
                raise ClusterNotStarted(
                    f"{member.name} did not start before the timeout: if it takes long to load,"
                    " as with a model, raise --timeout"
                )
            time.sleep(POLL_S)

    def _announcement_of(self, member: ClusterProcess) -> dict[str, Any] | None:
        """Return what a process has printed at its start, or None if it has not started."""
        output = (self.folder / f"{member.name}.out").read_text(errors="replace")
        match = _ANNOUNCEMENT.search(output)
        return None if match is None else dict(json.loads(match[0]))

    def _why(self, member: ClusterProcess) -> str:
        """Return the error that a process has ended with."""
        lines = self._log_of(member.name).read_text(errors="replace").splitlines()
        last = lines[-1] if lines else "the process printed nothing"
        try:
            return str(json.loads(last)["error"]["message"])
        except (ValueError, TypeError, KeyError):
            return last

    # --- restart ---

    def replace_exited_workers(self) -> dict[str, ClusterProcess]:
        """Launch a worker for each that has exited, and return the new ones by the names of the
        old ones. Raises `ClusterNotStarted`.
        """
        replacements = {}
        with self._locked():
            self._read()
            for worker in tuple(self.workers):
                if worker.is_draining or worker.lives:
                    continue
                # A worker that has run keeps its log. Attempts that fail to start share one.
                name = self._new_worker_name() if self._has_run(worker) else worker.name
                environment = self._environment()
                self.workers.remove(worker)
                replacements[worker.name] = self._spawn_worker(name, environment)
        return replacements

    def _has_run(self, worker: ClusterProcess) -> bool:
        try:
            return self._announcement_of(worker) is not None
        except FileNotFoundError:  # A logout or a cleanup has removed its output.
            return True

    def restart(self, timeout_s: float) -> list[ClusterProcess]:
        """Start new workers, and only then let the old ones drain. Returns the new ones. Raises
        `ClusterNotStarted`; the old workers keep running then.
        """
        with self._locked():
            environment = self._environment()
            self._launch = self._launch or self._launch_of_running()
            old_count = len(self.workers)
            try:
                self._start_workers(environment, time.monotonic() + timeout_s)
            except BaseException as error:
                self._retire(self.workers[old_count:])  # some may have started, and have tasks
                if isinstance(error, ClusterNotStarted):
                    raise ClusterNotStarted(f"{error}; the old workers keep running") from error
                raise
            started = self.workers[old_count:]
            self._retire(self.workers[:old_count])
            return started

    def _environment(self) -> dict[str, str]:
        """Return the environment of `holon cluster up`, as read from the running coordinator.

        It may contain secrets, so it is not written to the state file.
        """
        coordinator = self.coordinator if self._read() else None
        process = None if coordinator is None else coordinator._process()
        if process is None:
            text = f"the coordinator of cluster {self.name!r} is not running"
            raise ClusterNotStarted(f"{text}: use holon cluster down, and then holon cluster up")
        return {name: value for name, value in process.environ().items() if name != _TOKENS}

    def _launch_of_running(self) -> _Launch:
        """Return how version 0.1 has started the workers, from the command line of one."""
        for member in self.workers:
            process = member._process()
            if process is not None:
                return _Launch.of_command(process.cmdline(), process.cwd(), len(self.workers))
        text = f"cluster {self.name!r} was started by an earlier version, and has no workers left"
        raise ClusterNotStarted(f"{text}: use holon cluster down, and then holon cluster up")

    def _retire(self, workers: list[ClusterProcess]) -> None:
        """Let workers finish their tasks and exit, however long that takes."""
        for worker in workers:
            worker.end()
        self.workers = [
            replace(member, is_draining=True) if member in workers else member
            for member in self.workers
        ]
        self._write()
        wait_ended([member for member in workers if not member.is_draining], _RETIRED_S)
        # Reading the state drops the draining workers that have exited.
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
        killed = list(end_all([self.coordinator], timeout_s)) if self.coordinator else []
        workers_timeout_s = KILLED_S if timeout_s else 0.0
        killed += end_all(self.workers, workers_timeout_s)
        shutil.rmtree(self.folder, ignore_errors=True)
        return killed
