"""Servers and local clusters on a machine that lacks threads, descriptors, space or a directory."""

from __future__ import annotations

import asyncio
import errno
import json
import os
import shutil
import threading
from unittest.mock import Mock, patch

import click
import psutil
import pytest

from holon_actors.cli.errors import ClusterNotFound
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.servers.certificates import _Files
from holon_actors.cli.servers.cluster_process import ClusterProcess
from holon_actors.cli.servers.cluster_state import ClusterState
from holon_actors.cli.servers.interface import Announcement
from holon_actors.cli.servers.local_cluster import LocalCluster
from holon_actors.cli.servers.serving import ExitLimit, ServingOptions, announce
from holon_actors.cli.servers.worker_supervisor import _find_or_restore
from holon_actors.cli.settings import Settings
from tests.mesh.processes import holon
from tests.support.waiting import until

NO_SPACE = OSError(errno.ENOSPC, "No space left on device")


@pytest.fixture
def name(tmp_path, monkeypatch):
    """The name of a cluster, which is unique because clusters are also found in /tmp."""
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    return f"faults-{os.getpid()}"


def remembered_cluster(name, coordinator_pid):
    cluster = ClusterState(name)
    cluster.coordinator = ClusterProcess("coordinator", coordinator_pid, 0.0)
    return cluster


def test_a_renewed_certificate_is_loaded_once_a_descriptor_is_free(tmp_path, caplog):
    path = tmp_path / "server.pem"
    path.write_text("old")
    errors = []

    def load(_):
        if errors:
            raise errors.pop()
        return path.read_text()

    files = _Files(load, str(path))
    path.write_text("renewed")
    errors.append(OSError(errno.EMFILE, "Too many open files"))
    assert [files.current(), files.current()] == ["old", "renewed"]
    assert "not valid" not in caplog.text


def test_an_announcement_that_cannot_be_printed_is_an_error_only_as_json(caplog):
    with patch.object(click, "echo", side_effect=NO_SPACE):
        announce(Announcement("serving", {}), None, ServingOptions())
        with pytest.raises(OSError, match="No space"):
            announce(Announcement("serving", {}), None, ServingOptions(as_json=True))
    assert "No space" in caplog.text


def test_the_exit_needs_no_thread():
    limit = ExitLimit(Settings())
    error = RuntimeError("can't start new thread")
    with patch.object(threading.Thread, "start", side_effect=error) as start:
        limit.start()
    limit.cancel()
    start.assert_called_once()


def test_the_event_loop_of_a_command_closes_without_a_further_thread(monkeypatch):
    async def use_the_last_thread():
        thread = await asyncio.to_thread(threading.current_thread)
        error = RuntimeError("can't start new thread")
        monkeypatch.setattr(threading.Thread, "start", Mock(side_effect=error))
        return thread

    thread = run_interruptible(use_the_last_thread())
    thread.join(30)
    assert not thread.is_alive()


def test_a_coordinator_restores_only_its_own_cluster(name):
    with pytest.raises(ClusterNotFound):
        _find_or_restore(name, remembered_cluster(name, os.getppid()))
    assert _find_or_restore(name, remembered_cluster(name, os.getpid())).is_led_by_this_process


def test_a_restore_leaves_a_new_cluster_of_the_same_name_alone(name):
    remembered_cluster(name, os.getppid()).restore()
    remembered_cluster(name, os.getpid()).restore()
    assert not ClusterState.find(name).is_led_by_this_process


@pytest.mark.full
@pytest.mark.system
@pytest.mark.timeout(180)
async def test_a_cluster_survives_a_logout_and_leaves_no_unrecorded_worker(name, tmp_path):
    option = f"--name={name}"
    code, _, errors = await holon("cluster", "up", "examples/hello_flow.py", "--workers=1", option)
    assert code == 0, errors
    cluster = ClusterState.find(name)
    try:
        with (
            patch.object(ClusterState, "write", side_effect=NO_SPACE),
            pytest.raises(OSError, match="No space"),
        ):
            LocalCluster(cluster)._spawn_worker("worker-9", os.environ)
        assert not psutil.pid_exists(cluster.workers[-1].pid)

        shutil.move(tmp_path / "holon", tmp_path / "removed")
        await until((cluster.folder / "cluster.json").exists)
        cluster.workers[0].end(kill=True)
        await until(lambda: ClusterState.find(name).workers[0].name == "worker-2")
        _, output, _ = await holon("cluster", "status", "--json", option)
        assert [row["state"] for row in json.loads(output)["processes"]] == ["running"] * 2
    finally:
        LocalCluster(cluster).stop(0.0)
