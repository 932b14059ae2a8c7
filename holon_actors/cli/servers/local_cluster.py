"""Clusters of this user on this machine: a coordinator and its workers, as background processes.

`cluster_state` lists the processes in a file, and `cluster_spawning` launches each. A worker is
*draining* while it finishes its tasks after SIGTERM. The coordinator replaces any other worker that
exits, see `worker_supervisor`.
"""

import os
import shutil
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from holon_actors.cli.errors import ClusterNotStarted
from holon_actors.cli.options.configuration import VARIABLES
from holon_actors.cli.options.dashboard import DashboardOptions
from holon_actors.cli.servers.cluster_process import KILLED_S, ClusterProcess, end_all, wait_ended
from holon_actors.cli.servers.cluster_spawning import has_run, spawn, wait_for_start
from holon_actors.cli.servers.cluster_state import COORDINATOR, ClusterState, Launch

_TOKENS = VARIABLES["--tokens"]
_RETIRED_S = 3.0  # how long `restart` waits for the old workers, which exit by themselves
_START_AGAIN = "use holon cluster down, and then holon cluster up"


class LocalCluster:
    """Starts, replaces and stops the processes that a `ClusterState` lists."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state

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
        with self._state.locked():
            if self._state.read() and any(member.lives for member in self._state.members):
                text = f"cluster {self._state.name!r} is already running at {self._state.address}"
                raise ClusterNotStarted(f"{text}: stop it with holon cluster down")

            coordinator = [*coordinator, f"--supervise={self._state.name}"]
            coordinator_only: dict[str, str] = {}  # environment variables
            if dashboard is not None:
                dashboard.check()
                coordinator = [*coordinator, f"--dashboard={dashboard.port}"]
                # The tokens go into the environment, because other users can read a command line.
                if dashboard.tokens:
                    coordinator.append("--control")
                    coordinator_only[_TOKENS] = ",".join(dashboard.tokens)

            shutil.rmtree(self._state.folder, ignore_errors=True)
            self._state.folder.mkdir(mode=0o700)
            self._state.coordinator = None
            self._state.workers = []
            self._state.launch = Launch(sys.executable, str(Path.cwd()), list(worker), workers)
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
                process = spawn(
                    self._state,
                    COORDINATOR,
                    ["coordinator", *coordinator],
                    environment | coordinator_only,
                )
                announcement = wait_for_start(self._state, process, deadline)
                self._state.address = announcement["address"]
                self._state.dashboard = announcement.get("dashboard", "")
                self._start_workers(environment, deadline)
            except BaseException:
                self._stop(0.0)
                raise

    def _start_workers(self, environment: Mapping[str, str], deadline: float) -> None:
        """Add a full set of workers, with numbers that no earlier worker has had."""
        assert self._state.launch is not None
        old_count = len(self._state.workers)
        for _ in range(self._state.launch.workers):
            self._spawn_worker(self._new_worker_name(), environment)
        for member in self._state.workers[old_count:]:
            wait_for_start(self._state, member, deadline)

    def _new_worker_name(self) -> str:
        logs = self._state.folder.glob("worker-*[0-9].log")
        names = [log.stem for log in logs]
        # The logs of the listed workers may have been removed.
        names += [worker.name for worker in self._state.workers]
        numbers = [int(name.removeprefix("worker-")) for name in names]
        return f"worker-{max(numbers, default=0) + 1}"

    def _spawn_worker(self, name: str, environment: Mapping[str, str]) -> ClusterProcess:
        assert self._state.launch is not None
        to_join = ("--join", self._state.address, "--name", name)
        return spawn(
            self._state, name, ["worker", *self._state.launch.arguments, *to_join], environment
        )

    # --- restart ---

    def replace_exited_workers(self) -> dict[str, ClusterProcess]:
        """Launch a worker for each that has exited, and return the new ones by the names of the
        old ones. Raises `ClusterNotStarted`.
        """
        replacements = {}
        with self._state.locked():
            self._state.read()
            for worker in tuple(self._state.workers):
                if worker.is_draining or worker.lives:
                    continue
                # A worker that has run keeps its log. Attempts that fail to start share one.
                name = self._new_worker_name() if has_run(self._state, worker) else worker.name
                environment = self._environment()
                self._state.workers.remove(worker)
                replacements[worker.name] = self._spawn_worker(name, environment)
        return replacements

    def restart(self, timeout_s: float) -> list[ClusterProcess]:
        """Start new workers, and only then let the old ones drain. Returns the new ones. Raises
        `ClusterNotStarted`; the old workers keep running then.
        """
        with self._state.locked():
            environment = self._environment()
            if self._state.launch is None:
                text = f"cluster {self._state.name!r} was started by a release that is too old"
                raise ClusterNotStarted(f"{text}: {_START_AGAIN}")
            old_count = len(self._state.workers)
            try:
                self._start_workers(environment, time.monotonic() + timeout_s)
            except BaseException as error:
                # Some new workers may have started, and have tasks.
                self._retire(self._state.workers[old_count:])
                if isinstance(error, ClusterNotStarted):
                    raise ClusterNotStarted(f"{error}; the old workers keep running") from error
                raise
            started = self._state.workers[old_count:]
            self._retire(self._state.workers[:old_count])
            return started

    def _environment(self) -> dict[str, str]:
        """Return the environment of `holon cluster up`, as read from the running coordinator.

        It may contain secrets, so it is not written to the state file.
        """
        coordinator = self._state.coordinator if self._state.read() else None
        process = None if coordinator is None else coordinator._process()
        if process is None:
            text = f"the coordinator of cluster {self._state.name!r} is not running"
            raise ClusterNotStarted(f"{text}: {_START_AGAIN}")
        return {name: value for name, value in process.environ().items() if name != _TOKENS}

    def _retire(self, workers: list[ClusterProcess]) -> None:
        """Let workers finish their tasks and exit, however long that takes."""
        for worker in workers:
            worker.end()
        self._state.workers = [
            replace(member, is_draining=True) if member in workers else member
            for member in self._state.workers
        ]
        self._state.write()
        wait_ended([member for member in workers if not member.is_draining], _RETIRED_S)
        # Reading the state drops the draining workers that have exited.
        self._state.read()
        self._state.write()

    # --- end ---

    def stop(self, timeout_s: float) -> list[ClusterProcess]:
        """End all processes. Returns those that had to be killed.

        The coordinator ends first and has `timeout_s` seconds for its jobs, as these need the
        workers.
        """
        with self._state.locked():
            self._state.read()
            return self._stop(timeout_s)

    def _stop(self, timeout_s: float) -> list[ClusterProcess]:
        coordinator = self._state.coordinator
        killed = [] if coordinator is None else list(end_all([coordinator], timeout_s))
        workers_timeout_s = KILLED_S if timeout_s else 0.0
        killed += end_all(self._state.workers, workers_timeout_s)
        shutil.rmtree(self._state.folder, ignore_errors=True)
        return killed
