"""The directory of a local cluster, and the *state file* in it, which lists its processes.

The directory is below the runtime directory, and also has the output of the processes.
"""

import json
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path

from holon_actors.actors.runtime_folder import folders_elsewhere, runtime_folder
from holon_actors.cli.errors import ClusterNotFound
from holon_actors.cli.servers.cluster_process import ClusterProcess
from holon_actors.util.atomic_files import replace_file
from holon_actors.util.posix import IS_POSIX

if IS_POSIX:
    import fcntl

COORDINATOR = "coordinator"  # the name of that process
_NAME = re.compile(r"[A-Za-z0-9][\w.-]*")
_CLUSTERS = "clusters"
_STATE = "cluster.json"


@dataclass(frozen=True)
class Launch:
    """How the workers of a cluster are started."""

    python: str
    directory: str
    arguments: list[str]  # of `holon worker`, without --join and --name
    workers: int


class ClusterState:
    """What the state file of a cluster says."""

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
        self.launch: Launch | None = None  # None in a file of version 0.1

    @classmethod
    def find(cls, name: str) -> ClusterState:
        """Return the cluster that was started under a name. Raises `ClusterNotFound`."""
        cluster = cls(name)
        elsewhere = (folder / _CLUSTERS / name for folder in folders_elsewhere())
        for folder in (cluster.folder, *elsewhere):
            cluster.folder = folder
            if cluster.read():
                return cluster
        raise ClusterNotFound(f"no cluster {name!r} on this machine: see holon cluster up")

    @property
    def members(self) -> list[ClusterProcess]:
        """All processes, with the coordinator first."""
        return [self.coordinator, *self.workers] if self.coordinator else [*self.workers]

    def add(self, member: ClusterProcess) -> None:
        """Add a process to this object, and not yet to the state file."""
        if member.name == COORDINATOR:
            self.coordinator = member
        else:
            self.workers.append(member)

    def read(self) -> bool:
        """Load the cluster's state file. Returns False if it is missing or unreadable."""
        try:
            state = json.loads((self.folder / _STATE).read_text())
        except OSError, ValueError:
            return False
        self.address = state["address"]
        self.dashboard = state.get("dashboard", "")
        launch = state.get("launch")
        self.launch = Launch(**launch) if launch else None
        draining = state.get("draining", ())
        self.coordinator = None
        self.workers = []
        for entry in state["members"]:
            name = entry["name"]
            member = ClusterProcess(**entry, log=self.log_of(name), is_draining=name in draining)
            if not member.is_draining or member.lives:
                self.add(member)
        return True

    def write(self) -> None:
        """Replace the state file. Raises `OSError`."""
        state = {
            "address": self.address,
            "dashboard": self.dashboard,
            "members": [
                {"name": member.name, "pid": member.pid, "began_at": member.began_at}
                for member in self.members
            ],
            "draining": [member.name for member in self.members if member.is_draining],
            "launch": None if self.launch is None else asdict(self.launch),
        }
        replace_file(self.folder / _STATE, [json.dumps(state).encode()])

    @property
    def is_led_by_this_process(self) -> bool:
        """True in the cluster's coordinator."""
        return self.coordinator is not None and self.coordinator.pid == os.getpid()

    def restore(self) -> None:
        """Write the state file again, after a logout or a cleanup has removed it. A cluster that
        has taken the name meanwhile is left alone. Raises `OSError` and `RuntimeFolderRefused`.
        """
        self.folder = runtime_folder(create=True) / _CLUSTERS / self.name
        with self.locked():
            if not (self.folder / _STATE).exists():
                self.folder.mkdir(mode=0o700, exist_ok=True)
                self.write()

    def log_of(self, name: str) -> Path:
        """Return the file that is the stderr of a process."""
        return self.folder / f"{name}.log"

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Wait for other commands that change the cluster, and keep them out during the block."""
        self.folder.parent.mkdir(mode=0o700, exist_ok=True)
        with (self.folder.parent / f".{self.name}.lock").open("wb") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield
