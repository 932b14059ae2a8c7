"""Starts a job whose input is all there, and sends the input."""

from __future__ import annotations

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
        return await _send_items(contact, job, None if data is NO_INPUT else data, check)
    if check is not None:
        check.items([data], 0)
    if data is NO_INPUT:
        job.opened = replace(job.opened, no_input=True)
        # An older worker cannot read `Args`. That is better than to replace a default with None.
        data = Args() if check is not None and check.needs_defaults else None
    ((value, _),) = packed_items([data], 0, job.opened.flow, any_class=check is None)
    known = await _open(contact, job)
    if known is job:
        contact.send_input(job, _own(job, value), 1, complete=True)
    return known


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
        known = contact.jobs.get(job.opened.id)
        if known is None:
            contact.open(job)
            return job
        if known.is_accepted:
            return known
        known.changed.clear()
        await contact.wait_changed(known)


async def _send_items(
    contact: Contact, job: OpenedJob, data: Any, check: InputCheck | None
) -> OpenedJob:
    if not isinstance(data, Iterable) or isinstance(data, str | bytes | Mapping):
        raise ConfigError(f"each=True: expected a list of items, got a {type(data).__name__}")
    items = data if type(data) is list else list(map(snapshot, data))
    if check is not None:
        check.items(items, 0)
    size, _ = slice_size(items, len(items), job.opened.flow) if items else (1, 0)
    return await _send_pieces(contact, job, items, len(items), size, any_class=check is None)


async def _send_slices(
    contact: Contact, job: OpenedJob, data: Any, partition: str, check: InputCheck | None
) -> OpenedJob:
    whole, others = data, None
    if isinstance(data, dict) and partition in data:
        others = {name: value for name, value in data.items() if name != partition}
        data = data[partition]
    count = check_partitionable(data, partition)
    if check is not None:
        check.partition(partition, data, others)
    if not count and job.reduce is None and library_of(data) is not None:
        return await send_job(contact, job, whole, None, check)  # for the result's columns
    size, task_bytes = slice_size(data, count, job.opened.flow) if count else (1, 0)
    packed = packed_others(others, job.opened.flow, any_class=check is None) if others else None
    job.opened = replace(
        job.opened,
        slice_of=partition,
        others=None if packed is None else _own(job, packed),
        task_bytes=task_bytes,
    )
    return await _send_pieces(contact, job, data, count, size, any_class=check is None)


async def _send_pieces(
    contact: Contact, job: OpenedJob, data: Any, count: int, size: int, *, any_class: bool
) -> OpenedJob:
    known = await _open(contact, job)
    if known is not job:
        return known
    for start in range(0, count, size):
        while _is_ahead(job, size):
            job.changed.clear()
            await contact.wait_changed(job)
        if job.ended is not None:
            return job
        if not contact.may_send:
            await contact.wait_to_send(job)
        for value, length in packed_items(
            sliced(data, start, start + size), start, job.opened.flow, any_class=any_class
        ):
            contact.send_input(job, _own(job, value), length)
    contact.send(job.input_of(None, 0, complete=True))
    return job


def _is_ahead(job: OpenedJob, piece: int) -> bool:
    """Return whether enough input is on its way. A submitted job starts only once it has all."""
    if job.opened.durable or job.ended is not None or job.input_bytes <= BYTES_AHEAD:
        return False
    return job.sent - job.received.count > piece * (job.slots or 0)


def _own(job: OpenedJob, value: Packed) -> Packed:
    """Return input that the caller of `submit` cannot change afterwards."""
    return detached(value) if value.buffers and job.opened.durable else value
