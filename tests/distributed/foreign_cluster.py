"""Starts a Dask or Ray cluster on loopback, prints its address, and ends it when stdin closes. For
Ray, the address of Ray Client follows.

python -m tests.distributed.foreign_cluster dask
"""

from __future__ import annotations

import os
import site
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support.ports import free_ports

# Ray listens on all interfaces otherwise.
LOOPBACK = {"RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0", "RAY_USAGE_STATS_ENABLED": "0"}


def announce(address: str) -> None:
    """Tell the address, and wait for the end."""
    sys.stdout.write(f"{address}\n")
    sys.stdout.flush()
    sys.stdin.read()


def run_dask() -> None:
    from distributed import LocalCluster

    with LocalCluster(
        n_workers=2,
        threads_per_worker=1,
        host="127.0.0.1",
        resources={"gpu": 1, "licence": 1},
        dashboard_address=None,
        scheduler_kwargs={"dashboard_address": "127.0.0.1:0"},  # or its HTTP server takes port 8787
    ) as cluster:
        announce(cluster.scheduler_address.removeprefix("tcp://"))


def run_ray() -> None:
    with tempfile.TemporaryDirectory() as home:
        # Without this file Ray queries the metadata services of cloud providers, even if usage
        # statistics are off.
        (Path(home) / "ray_bootstrap_config.yaml").write_text("{}")
        os.environ.update(LOOPBACK, PYTHONUSERBASE=site.getuserbase(), HOME=home)
        _serve_ray()


def _serve_ray() -> None:
    import ray

    ray.init(
        _node_ip_address="127.0.0.1",
        num_cpus=2,
        num_gpus=1,
        resources={"licence": 1},
        include_dashboard=False,
        object_store_memory=100 * 2**20,
        log_to_driver=False,
    )
    address = ray.get_runtime_context().gcs_address
    (port,) = free_ports(1)
    server = [sys.executable, "-m", "ray.util.client.server", "--mode=legacy"]
    server += [f"--address={address}", "--host=127.0.0.1", f"--port={port}"]
    with subprocess.Popen(server, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) as process:
        try:
            announce(f"{address} 127.0.0.1:{port}")
        finally:
            process.kill()
    ray.shutdown()


if __name__ == "__main__":
    {"dask": run_dask, "ray": run_ray}[sys.argv[1]]()
