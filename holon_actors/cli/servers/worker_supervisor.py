"""Replaces the workers of a local cluster when they exit.

`holon cluster up` returns at once, so the supervisor is a thread in the cluster's coordinator, and
ends with that process. It changes the cluster under the same lock as `restart` and `down`, and so
never replaces a worker that one of those commands has stopped.

A logout removes the runtime directory, and with it the only record of the cluster. The supervisor
then writes the state that it has read last.
"""

import logging
import os
import time
from contextlib import suppress
from threading import Thread

from holon_actors.actors.runtime_folder import RuntimeFolderRefused
from holon_actors.cli.errors import ClusterNotFound, ClusterNotStarted
from holon_actors.cli.servers.cluster_spawning import wait_for_start
from holon_actors.cli.servers.cluster_state import ClusterState
from holon_actors.cli.servers.local_cluster import LocalCluster
from holon_actors.util.backoff import backoff_s

_POLL_S = 0.5
_BACKOFF_MAX_S = 10.0

_log = logging.getLogger("holon_actors")


def supervise_workers(cluster_name: str) -> None:
    """Keep the workers of a cluster running, for as long as this process runs."""
    Thread(target=_supervise, args=(cluster_name,), name="holon-supervisor", daemon=True).start()


def _supervise(cluster_name: str) -> None:
    failures = 0
    own_cluster: ClusterState | None = None
    while True:
        _reap_children()
        try:
            cluster = _find_or_restore(cluster_name, own_cluster)
            if cluster.is_led_by_this_process:
                own_cluster = cluster
            replacements = LocalCluster(cluster).replace_exited_workers()
            for exited_name, worker in replacements.items():
                _log.warning("%s has exited: starting %s", exited_name, worker.name)
            for worker in replacements.values():
                wait_for_start(cluster, worker)
        except (ClusterNotFound, ClusterNotStarted, RuntimeFolderRefused, OSError) as error:
            failures += 1
            _log.error("cannot replace workers: %s", error)
        else:
            failures = 0
        time.sleep(backoff_s(failures + 1, _POLL_S, _BACKOFF_MAX_S))


def _find_or_restore(name: str, last_known: ClusterState | None) -> ClusterState:
    try:
        return ClusterState.find(name)
    except ClusterNotFound:
        if last_known is None or not last_known.is_led_by_this_process:
            raise
    last_known.restore()
    return ClusterState.find(name)


def _reap_children() -> None:
    """Remove the zombies of replacements that have exited. A coordinator has no other children."""
    with suppress(ChildProcessError):
        while True:
            pid, _ = os.waitpid(-1, os.WNOHANG)
            if not pid:
                return
