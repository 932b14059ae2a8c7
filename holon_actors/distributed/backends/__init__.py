"""Runs the tasks of a coordinator on an existing Dask or Ray cluster.

The coordinator sees the slots of the cluster as workers, so jobs, ordering, progress and errors are
the same as with Holon's own workers. Each batch becomes one task, which the cluster places.

- In the program: `backend_actor`, `cluster_worker` and `submitter`, with the decisions in
  `capacity`. They use a `Cluster`: `dask_cluster` or `ray_cluster`.
- In the cluster: `dask_task` or `ray_task` call `batch_task`. `dask_plugin` is in Dask's scheduler.
- Code: `flow_code` and `own_modules` collect it, and `installed_modules` makes it importable.
- Resources: `resource_tokens` identifies them, and `resource_versions` decides which to close.
- A flow that waits for the cluster's own tasks: `ray_waits` and `dask_private` free its slot.
"""

from holon_actors.distributed.backends.backend_actor import BackendActor
from holon_actors.distributed.backends.choice import cluster_at, connect
from holon_actors.distributed.backends.cluster import Cluster, WorkerDied
from holon_actors.distributed.backends.flow_code import FlowCode

__all__ = ["BackendActor", "Cluster", "FlowCode", "WorkerDied", "cluster_at", "connect"]
