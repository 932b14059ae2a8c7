"""The keyword arguments of coordinators and their jobs, as types for editors and type checkers.

Each method that uses them also has an overload for any other arguments, such as `**options` from a
plain dict.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, TypedDict

if TYPE_CHECKING:
    from holon_transports.security import Curve

    from holon_actors.distributed import Consensus, SchedulingSettings
    from holon_actors.distributed.client.reducers import Reduce
    from holon_actors.jobs import Progress
    from holon_actors.mesh.balancing import StrategyName


class JobOptions(TypedDict, total=False):
    """What every job takes."""

    timeout: float | None
    priority: int
    hash_key: str | None
    wait_for_workers: float | None


class ExecuteOptions(JobOptions, total=False):
    """The options of `execute` that do not change the type of its result."""

    progress: Callable[[Progress], None] | None


class MapOptions(JobOptions, total=False):
    """The options of `map`."""

    ordered: bool


class SubmitOptions(JobOptions, total=False):
    """The options of `submit`."""

    id: str | None
    partition: str | None
    slice_size: int | None
    reduce: Reduce | None
    each: bool


class ClientOptions(TypedDict, total=False):
    """The options of a blocking `CoordinatorClient`."""

    security: Curve | None
    insecure: bool
    heartbeat: float
    name: str
    wait_for_workers: float | None


class CoordinatorOptions(ClientOptions, total=False):
    """The options of a blocking `Coordinator`."""

    nodes: Sequence[str]
    bind: str | None
    strategy: StrategyName
    settings: SchedulingSettings | None
    advertise: str | None
    consensus: Consensus | None
    backend: str | None
