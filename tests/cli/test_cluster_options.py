"""The options of coordinators, workers and their clients."""

from __future__ import annotations

import json
import os
from pathlib import Path

import click
import psutil
import pytest
from holon_transports import EndpointRefused
from holon_transports.endpoints import check_protected, parse_endpoint

from holon_actors.cli.errors import ClusterNotStarted
from holon_actors.cli.options.cluster import addresses_of, naming_key_options
from holon_actors.cli.servers.cluster_process import ClusterProcess
from holon_actors.cli.servers.cluster_state import ClusterState
from holon_actors.cli.servers.local_cluster import LocalCluster


def test_addresses_are_separated_by_commas() -> None:
    found = addresses_of("--join", "tcp://127.0.0.1:1, tcp://127.0.0.1:2?peer=a,")
    assert found == ("tcp://127.0.0.1:1", "tcp://127.0.0.1:2?peer=a")
    assert addresses_of("--join", None) == ()


def test_an_endpoint_that_needs_keys_names_the_options_for_them() -> None:
    text = "tcp://example.invalid:1"  # only parsed
    with pytest.raises(click.UsageError, match="--security and --authorized"), naming_key_options():
        check_protected(text, parse_endpoint(text), protected=False)
    with pytest.raises(EndpointRefused), naming_key_options():
        raise EndpointRefused("tcp://127.0.0.1:1", "permission denied")


def test_a_process_that_got_the_number_of_another_one_is_not_taken_for_it() -> None:
    began_at = psutil.Process().create_time()
    assert ClusterProcess("worker-1", os.getpid(), began_at).lives
    assert not ClusterProcess("worker-1", os.getpid(), began_at - 1.0).lives


def test_a_process_is_recognised_by_its_log_after_the_clock_was_set(tmp_path: Path) -> None:
    log, before = tmp_path / "worker-1.log", os.dup(2)
    member = ClusterProcess("worker-1", os.getpid(), psutil.Process().create_time() - 3600.0, log)
    try:
        with log.open("wb") as file:
            assert not member.lives  # such as `tail -f`, with a process id that is reused
            os.dup2(file.fileno(), 2)
        assert member.lives
    finally:
        os.dup2(before, 2)
        os.close(before)


def test_a_cluster_whose_file_lacks_the_launch_is_found_and_its_restart_names_the_cure(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    member = {"name": "coordinator", "pid": os.getpid(), "began_at": psutil.Process().create_time()}
    directory = ClusterState("old").folder
    directory.mkdir(parents=True)
    state = {"address": "tcp://127.0.0.1:1", "members": [member]}
    (directory / "cluster.json").write_text(json.dumps(state))
    assert [each.lives for each in ClusterState.find("old").members] == [True]
    with pytest.raises(ClusterNotStarted, match="use holon cluster down"):
        LocalCluster(ClusterState.find("old")).restart(30)
