"""Launches one process of a local cluster, and reads from its output whether it has started."""

import json
import math
import re
import subprocess
import time
from collections.abc import Mapping, Sequence
from typing import Any

import psutil

from holon_actors.cli.errors import ClusterNotStarted
from holon_actors.cli.servers.cluster_process import POLL_S, ClusterProcess
from holon_actors.cli.servers.cluster_state import ClusterState

# The line that a process prints once it has started. A flow file may print other lines.
_ANNOUNCEMENT = re.compile(r'\{"(worker|address)": .*\}\n')
# The processes get no drain timeout of their own: `stop` enforces its own limit, and `restart` lets
# old workers take any time.
_NO_DRAIN_LIMIT = ("--drain-timeout", "3650d")


def spawn(
    state: ClusterState, name: str, args: Sequence[str], environment: Mapping[str, str]
) -> ClusterProcess:
    """Launch `holon` with arguments, and record the process. Raises `ClusterNotStarted`."""
    assert state.launch is not None
    with (
        (state.folder / f"{name}.out").open("wb") as output,
        state.log_of(name).open("wb") as log,
    ):
        try:
            process = subprocess.Popen(  # noqa: S603  # runs `holon` itself
                [
                    state.launch.python,
                    "-m",
                    "holon_actors.cli",
                    *args,
                    *_NO_DRAIN_LIMIT,
                    "--json",
                ],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=log,
                cwd=state.launch.directory,
                env=environment,
                start_new_session=True,
            )
        except OSError as error:
            raise ClusterNotStarted(f"{name} failed to start: {error}") from error
    began_at = psutil.Process(process.pid).create_time()
    member = ClusterProcess(name, process.pid, began_at, state.log_of(name))
    state.add(member)
    try:
        state.write()
    except OSError:
        # `holon cluster down` would not find a process that is not recorded.
        process.kill()
        process.wait()
        raise
    # The process outlives this command. A return code keeps `Popen` from warning about that.
    process.returncode = 0
    return member


def wait_for_start(
    state: ClusterState, member: ClusterProcess, deadline: float = math.inf
) -> dict[str, Any]:
    """Return what a process prints once it has started. Raises `ClusterNotStarted`."""
    while True:
        # Check this before reading, so that the last output of a process that has ended is not
        # missed.
        was_alive = member.lives
        announcement = _announcement_of(state, member)
        if announcement is not None:
            return announcement
        if not was_alive:
            raise ClusterNotStarted(f"{member.name} failed to start: {_why(state, member)}")
        if time.monotonic() > deadline:
            raise ClusterNotStarted(
                f"{member.name} did not start before the timeout: if it takes long to load,"
                " as with a model, raise --timeout"
            )
        time.sleep(POLL_S)


def _announcement_of(state: ClusterState, member: ClusterProcess) -> dict[str, Any] | None:
    """Return what a process has printed at its start, or None if it has not started."""
    output = (state.folder / f"{member.name}.out").read_text(errors="replace")
    match = _ANNOUNCEMENT.search(output)
    return None if match is None else dict(json.loads(match[0]))


def _why(state: ClusterState, member: ClusterProcess) -> str:
    """Return the error that a process has ended with."""
    lines = state.log_of(member.name).read_text(errors="replace").splitlines()
    last = lines[-1] if lines else "the process printed nothing"
    try:
        return str(json.loads(last)["error"]["message"])
    except ValueError, TypeError, KeyError:
        return last


def has_run(state: ClusterState, worker: ClusterProcess) -> bool:
    """Return whether a worker has got past its start."""
    try:
        return _announcement_of(state, worker) is not None
    except FileNotFoundError:  # A logout or a cleanup has removed its output.
        return True
