"""Opens a job of `execute` or `submit`, whose whole input is at hand, and sends that input.

The input takes one of three forms. With `partition=`, one argument is cut into slices, and the
other arguments go with every slice. With `each=True`, every item is a task. Otherwise the input is
a single task. Large input is sent in *pieces*, one message each, whose size `feeder` chooses.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any

from holon_actors.distributed.client.client_actor import Contact
from holon_actors.distributed.client.feeder import (
    BYTES_AHEAD,
    packed_items,
    packed_others,
    slice_size,
)
from holon_actors.distributed.client.input_check import InputCheck
from holon_actors.distributed.client.open_job import OpenedJob
from holon_actors.distributed.packed import Packed, detached
from holon_actors.distributed.slices import check_partitionable, sliced
from holon_actors.distributed.table_slices import library_of
from holon_actors.errors import ConfigError
from holon_actors.flows.inputs import NO_INPUT, Args
from holon_actors.util.values.item_copies import snapshot


async def send_job(
    contact: Contact, job: OpenedJob, data: Any, partition: str | None, check: InputCheck | None
) -> OpenedJob:
    """Send a job with its input, and return it, or the job with its id that this client has
    already. Raises `FlowInputError` and `CodecError`, which name the task.
    """
    if partition is not None:
        return await _send_slices(contact, job, _by_name(data, partition, check), partition, check)
    if job.opened.each:
        items = None if data is NO_INPUT else data
        return await _send_items(contact, job, items, check)
    if check is not None:
        check.items([data], 0)
    if data is NO_INPUT:
        job.opened = replace(job.opened, no_input=True)
        data = Args() if check is not None and check.needs_defaults else None
    ((value, _),) = packed_items([data], 0, job, any_class=check is None)
    job_with_id = await _open(contact, job)
    if job_with_id is job:
        contact.send_input(job, _safe_from_changes(job, value), 1, complete=True)
    return job_with_id


def _by_name(data: Any, partition: str, check: InputCheck | None) -> Any:
    """Return `Args` as a dict, in which the partition is found by its name."""
    if type(data) is not Args:
        return None if data is NO_INPUT else data
    named = data.kwargs if check is None else check.by_name(data)
    if check is None and data.args:
        raise ConfigError(f"partition={partition!r}: pass the arguments of Args(...) by name")
    if partition not in named:
        raise ConfigError(f"partition={partition!r}: Args(...) has no argument of that name")
    return named


async def _open(contact: Contact, job: OpenedJob) -> OpenedJob:
    """Open a job, unless this client has one with its id: only one can get the results."""
    while True:
        if not contact.may_send:
            await contact.wait_to_send(job)
        job_with_id = contact.jobs.get(job.opened.id)
        if job_with_id is None:
            contact.open(job)
            return job
        if job_with_id.is_accepted:
            return job_with_id
        job_with_id.changed.clear()
        await contact.wait_changed(job_with_id)


async def _send_items(
    contact: Contact, job: OpenedJob, data: Any, check: InputCheck | None
) -> OpenedJob:
    """Send a job in which each item of `data` is a task. Returns as `send_job` does."""
    if not isinstance(data, Iterable) or isinstance(data, str | bytes | Mapping):
        raise ConfigError(f"each=True: expected a list of items, got a {type(data).__name__}")
    items = data if type(data) is list else list(map(snapshot, data))
    if check is not None:
        check.items(items, 0)
    piece_length, _ = _piece_size(job, items, len(items))
    return await _send_pieces(
        contact, job, items, len(items), piece_length, any_class=check is None
    )


async def _send_slices(
    contact: Contact, job: OpenedJob, data: Any, partition: str, check: InputCheck | None
) -> OpenedJob:
    """Send a job whose argument `partition` is cut into slices. Returns as `send_job` does.

    `data` is either that argument itself, or a dict of all arguments.
    """
    whole_input = data
    other_arguments = None
    if isinstance(data, dict) and partition in data:
        other_arguments = {name: value for name, value in data.items() if name != partition}
        data = data[partition]
    count = check_partitionable(data, partition)
    if check is not None:
        check.partition(partition, data, other_arguments)
    if not count and job.reduce is None and library_of(data) is not None:
        # The flow runs once on an empty table, so that the result has its columns.
        return await send_job(contact, job, whole_input, None, check)
    piece_length, task_bytes = _piece_size(job, data, count)
    packed = None
    if other_arguments:
        packed = packed_others(other_arguments, job, any_class=check is None)
        packed = _safe_from_changes(job, packed)
    job.opened = replace(job.opened, slice_of=partition, others=packed, task_bytes=task_bytes)
    return await _send_pieces(contact, job, data, count, piece_length, any_class=check is None)


def _piece_size(job: OpenedJob, data: Any, count: int) -> tuple[int, int]:
    """Return how many elements make a piece, and the approximate size of an element in bytes."""
    if not count:
        return 1, 0
    opened = job.opened
    length, element_bytes = slice_size(data, count, opened.flow, may_pickle=opened.may_pickle)
    if opened.slice_size is not None:
        # A piece holds whole slices, so that no slice starts before all its elements have arrived.
        length = min(count, max(1, length // opened.slice_size) * opened.slice_size)
    return length, element_bytes


async def _send_pieces(
    contact: Contact, job: OpenedJob, data: Any, count: int, piece_length: int, *, any_class: bool
) -> OpenedJob:
    """Open a job, and send the `count` elements of `data` in pieces of `piece_length`."""
    job_with_id = await _open(contact, job)
    if job_with_id is not job:
        return job_with_id
    for start in range(0, count, piece_length):
        while _is_ahead(job, piece_length):
            job.changed.clear()
            await contact.wait_changed(job)
        if job.ended is not None:
            return job
        if not contact.may_send:
            await contact.wait_to_send(job)
        for value, length in packed_items(
            sliced(data, start, start + piece_length), start, job, any_class=any_class
        ):
            contact.send_input(job, _safe_from_changes(job, value), length)
    contact.send(job.input_of(None, 0, complete=True))
    return job


def _is_ahead(job: OpenedJob, piece_length: int) -> bool:
    """Return whether so much input lacks results that the next piece should wait.

    A submitted job never waits, because it starts only once the coordinator has all its input.
    """
    if job.opened.durable or job.ended is not None or job.input_bytes <= BYTES_AHEAD:
        return False
    return job.sent - job.received.count > piece_length * (job.slots or 0)


def _safe_from_changes(job: OpenedJob, value: Packed) -> Packed:
    """Return input that the caller of `submit` cannot change afterwards."""
    return detached(value) if value.buffers and job.opened.durable else value
