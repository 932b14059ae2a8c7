"""Runs the tasks of a coordinator on an existing Dask or Ray cluster.

The coordinator sees one worker for each worker of the cluster, so jobs, ordering, progress and
errors are the same as with Holon's own workers. Each batch becomes one task of the cluster.
"""

from holon_actors.distributed.backends.backend_actor import BackendActor
from holon_actors.distributed.backends.choice import cluster_at, connect
from holon_actors.distributed.backends.cluster import Cluster, WorkerDied
from holon_actors.distributed.backends.flow_code import FlowCode

__all__ = ["BackendActor", "Cluster", "FlowCode", "WorkerDied", "cluster_at", "connect"]
