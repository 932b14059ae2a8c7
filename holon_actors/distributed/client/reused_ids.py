"""Detects that `submit` was given the id of a job with another flow or input.

The client decides, not the coordinator. For a known id, a coordinator of any release returns the
stored `OpenJob`, which has the digests unless an older release has handled it.
"""

from __future__ import annotations

from holon_actors.distributed.client.client_actor import Contact
from holon_actors.distributed.client.input_digests import inputs_differ
from holon_actors.distributed.client.open_job import OpenedJob
from holon_actors.distributed.messages import OpenJob
from holon_actors.serving.errors import KeyReused

__all__ = ["check_not_reused"]


async def check_not_reused(contact: Contact, wanted: OpenJob, job: OpenedJob) -> None:
    """Raise `KeyReused` if the accepted job is known to have another flow or input than `wanted`.
    The job itself is not affected.
    """
    while not job.is_confirmed and job.ended is None and contact.jobs.get(wanted.id) is job:
        job.changed.clear()
        await contact.wait_changed(job)
    stored = job.opened
    if _flows_differ(wanted, stored) or inputs_differ(wanted.input_digests, stored.input_digests):
        error = KeyReused(wanted.id)
        error.args = (f"the job id {wanted.id!r} is used for another flow or input",)
        raise error


def _flows_differ(first: OpenJob, second: OpenJob) -> bool:
    """Return whether the flows are known to differ. As in a store, versions do not count."""
    if not first.flow or not second.flow:
        return False  # `job(id)` has opened it, and knows nothing of it yet
    has_composition = bool(first.leaves or second.leaves)
    is_by_name = any(not each.leaves and not each.own_code for each in (first, second))
    if has_composition and is_by_name:
        return False  # workers may serve that composition under this name
    return _flow_names(first) != _flow_names(second)


def _flow_names(opened: OpenJob) -> set[str]:
    """Return the names of a job's flows. The `flow` of a composition is only a description."""
    return {name for name, _ in opened.leaves or ()} or {opened.flow}
