"""Runs the tasks of a coordinator on a Dask or Ray cluster that is there already.

The coordinator sees a worker for each worker of the cluster, so jobs, order, progress and errors
are the same as with workers of Holon. Each batch becomes one task of the cluster.
"""

from holon_actors.distributed.backends.backend_actor import BackendActor
from holon_actors.distributed.backends.choice import cluster_at, connect
from holon_actors.distributed.backends.cluster import Cluster, WorkerDied
from holon_actors.distributed.backends.flow_code import FlowCode

__all__ = ["BackendActor", "Cluster", "FlowCode", "WorkerDied", "cluster_at", "connect"]
