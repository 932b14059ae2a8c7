"""The parts of the table that are about work between processes."""

from benchmarks.cluster_works import CLUSTER_WORKS
from benchmarks.durable_works import DURABLE_WORKS
from benchmarks.host_works import HOST_WORKS
from benchmarks.mesh_works import MESH_WORKS
from benchmarks.queue_works import QUEUE_WORKS
from benchmarks.serving_works import SERVING_WORKS
from benchmarks.stream_works import STREAM_WORKS

__all__ = ["NETWORK_WORKS"]

NETWORK_WORKS = (
    *HOST_WORKS,
    *MESH_WORKS,
    *CLUSTER_WORKS,
    *SERVING_WORKS,
    *STREAM_WORKS,
    *DURABLE_WORKS,
    *QUEUE_WORKS,
)
