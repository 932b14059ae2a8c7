"""Counts and purges the tasks of a queue. A queue is the jobs of one flow for each of its tasks."""

from contextlib import suppress

from holon_actors.durable import CodecError
from holon_actors.durable.client import JobStore, measure_queue
from holon_actors.integrations.celery.messages import TaskMessage
from holon_actors.integrations.celery.task_store import TaskStore
from holon_actors.persistence.codec import values


def length_of(store: TaskStore, queue: str) -> int:
    """Return the number of tasks that are due, and that no worker has taken."""

    async def count(jobs: JobStore) -> int:
        length = 0
        for flow in await _flows_in(jobs, queue):
            measure = await measure_queue(jobs.connection, flow)
            length += measure.length
        return length

    return store.call(count)


def purge(store: TaskStore, queue: str) -> int:
    """Cancel the tasks that no worker has taken, also those with a countdown. Returns how many."""
    flows = store.call(lambda jobs: _flows_in(jobs, queue))
    return sum(store.jobs.cancel_all(flow=flow, status="queued") for flow in flows)


async def _flows_in(jobs: JobStore, queue: str) -> list[str]:
    """Return the flows with queued tasks. Their names do not tell them from other flows."""
    await jobs.connection.catch_up(None)
    flows = []
    for flow, data in (await jobs.queued_inputs()).items():
        with suppress(CodecError):  # The input of another flow may have an unknown class.
            job_input = values.load(data)
            if isinstance(job_input, TaskMessage) and job_input.queue == queue:
                flows.append(flow)
    return flows
