"""For mypy: each handle satisfies its protocol, and keeps the type of its result."""

from __future__ import annotations

from holon_actors import blocking, distributed, durable
from holon_actors.jobs import BlockingJobHandle, JobHandle


def handles(job: distributed.Job, stored: durable.DurableJob[int]) -> list[JobHandle[int]]:
    return [job, stored]


def blocking_handles(
    job: blocking.Job, stored: blocking.DurableJob[int]
) -> list[BlockingJobHandle[int]]:
    return [job, stored]
