"""`examples/cluster` on a Dask cluster. The manual runs it in one process and on own workers."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.distributed.backend_clusters import CLUSTERS
from tests.mesh.processes import REPOSITORY, START

pytestmark = [pytest.mark.services("backends"), pytest.mark.full]

EXAMPLE = REPOSITORY / "examples" / "cluster"


@pytest.fixture(scope="module")
def dask() -> Iterator[str]:
    """The address of a Dask cluster."""
    cluster = CLUSTERS["dask"]()
    yield f"dask://{cluster.address}"
    cluster.end()


def printed(*args: object) -> str:
    paths = f"{REPOSITORY}:{REPOSITORY / 'transports'}"
    command = [sys.executable, *map(str, args)]
    environment = os.environ | {"PYTHONPATH": paths}
    return subprocess.run(
        command, env=environment, stdout=subprocess.PIPE, text=True, check=True
    ).stdout


def test_the_same_program_prints_the_same_on_dask(dask: str, tmp_path: Path) -> None:
    logs = tmp_path / "logs"
    printed(EXAMPLE / "make_logs.py", logs, 2)
    here = printed(EXAMPLE / "traffic.py", logs)
    assert here.count("requests, 95% within") == 6
    assert printed(EXAMPLE / "traffic.py", logs, dask) == here


def test_a_flow_of_a_file_runs_on_dask(dask: str) -> None:
    flow = f"{Path(__file__).with_name('cluster_flows.py')}:price"
    out = printed("-c", START, "run", flow, "--input", "tea", "--on", dask)
    assert json.loads(out) == {"item": "tea", "money": 1.5}
