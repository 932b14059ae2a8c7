"""The keyword arguments of the methods that submit or select jobs."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from datetime import datetime
from typing import Any, NamedTuple, TypedDict

from holon_transports.codec.django_values import without_django_values

from holon_actors.durable.client.job_lists import JobFilter
from holon_actors.durable.client.new_jobs import NewJob, new_job
from holon_actors.durable.client.submit_options import (
    IfQueued,
    SubmitOptions,
    Tags,
    check_flow_name,
    check_id,
    check_tag,
    check_tags,
    timestamp_of,
)
from holon_actors.durable.replay import Registry
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow
from holon_actors.flows.decorator import to_flow
from holon_actors.flows.durations import Duration
from holon_actors.jobs import STATUSES
from holon_actors.runtime.options import PriorityLevel
from holon_actors.typed_values.setting_checks import check_one_of, require
from holon_actors.util.user_errors import add_note

__all__ = [
    "JobFilters",
    "JobOptions",
    "ManyInputs",
    "ManyJobOptions",
    "SubmitFilters",
    "filter_of",
    "job_for",
    "jobs_for",
    "many_inputs",
    "name_of",
    "reject_connection",
]

_ENCODED_AT_ONCE = 100  # inputs, after which other tasks get their turn

_log = logging.getLogger("holon_actors.durable")


class _SharedOptions(TypedDict, total=False):
    timeout: Duration | None
    priority: PriorityLevel
    delay: Duration | datetime
    if_queued: IfQueued
    connection: Any


class JobOptions(_SharedOptions, total=False):
    """The keyword arguments of `submit` and `execute`."""

    id: str | None
    key: str | None
    tags: Tags | None


class ManyJobOptions(_SharedOptions, total=False):
    """The keyword arguments of `submit_many`."""

    id: Callable[[Any], str] | None
    key: Callable[[Any], str | None] | str | None
    tags: Callable[[Any], Tags | None] | Tags | None


class SubmitFilters(TypedDict, total=False):
    """The filters for the options and the time of a job's submit."""

    key: str | None
    tag: str | None
    since: datetime | None
    until: datetime | None


class JobFilters(SubmitFilters, total=False):
    """The filters of `jobs`, `count`, `cancel_all`, `resume_all` and `delete_all`."""

    status: str | None
    flow: Any


class ManyInputs(NamedTuple):
    """The checked arguments of `submit_many`."""

    shared: SubmitOptions
    jobs: list[tuple[Any, str | None, SubmitOptions]]  # the input, id and options of each
    has_own_ids: bool


def reject_connection(options: Mapping[str, Any]) -> None:
    """Raise `ConfigError` if the options of `execute` have a connection."""
    if options.get("connection") is not None:
        raise ConfigError(
            "execute(connection): the job would not start before the commit: use submit, and wait"
            " for the job after the transaction"
        )


def many_inputs(inputs: Any, options: Mapping[str, Any]) -> ManyInputs:
    """Read the inputs, and call the functions among the options. Raises `ConfigError`."""
    is_list = isinstance(inputs, Iterable) and not isinstance(inputs, str | bytes | Mapping)
    require("submit_many(inputs)", inputs, is_list, "a list with the input of each job")
    _check_names("submit_many", options, ManyJobOptions)
    functions = {
        name: each for name in ("id", "key", "tags") if callable(each := options.get(name))
    }
    is_function = "id" in functions or options.get("id") is None
    require("submit_many(id)", options.get("id"), is_function, "a function from an input to its id")
    placeholders = {name: name for name in functions}
    shared = SubmitOptions.checked("submit_many", **{**options, **placeholders})
    jobs = []
    for at, data in enumerate(inputs):
        try:
            jobs.append((without_django_values(data), *_options_of(data, shared, functions)))
        except Exception as error:
            _note_index(error, at)
            raise
    return ManyInputs(shared, jobs, "id" in functions)


def job_for(
    target: Any,
    name: str | None,
    data: Any,
    job_id: str | None,
    options: SubmitOptions,
    random_bytes: Callable[[int], bytes],
) -> NewJob:
    """Return the job of a `submit`. Raises what `new_job` raises."""
    nonce = random_bytes(16)
    job_id = random_bytes(16).hex() if job_id is None else job_id
    job = new_job(job_id, nonce, target, data, name=name)
    check_flow_name("submit(flow)", job.head.flow)
    options.apply_to(job.head)
    return job


async def jobs_for(
    flow: Flow[Any, Any] | None,
    name: str,
    many: ManyInputs,
    random_bytes: Callable[[int], bytes],
    *,
    may_wait: bool = True,
) -> list[NewJob]:
    """Return the jobs of a `submit_many`."""
    jobs = []
    for at, (data, job_id, options) in enumerate(many.jobs):
        try:
            jobs.append(job_for(flow or name, name, data, job_id, options, random_bytes))
        except Exception as error:
            _note_index(error, at)
            raise
        if may_wait and len(jobs) % _ENCODED_AT_ONCE == 0:
            await asyncio.sleep(0)
    return jobs


def _options_of(
    data: Any, options: SubmitOptions, functions: Mapping[str, Callable[[Any], Any]]
) -> tuple[str | None, SubmitOptions]:
    job_id = None
    if "id" in functions:
        job_id = functions["id"](data)
        check_id("submit_many(id)", job_id)
    if "key" in functions:
        key = functions["key"](data)
        if key is not None or options.if_queued != "append":
            check_id("submit_many(key)", key)
        options = replace(options, key=key and str.__str__(key))
    if "tags" in functions:
        options = replace(options, tags=check_tags("submit_many(tags)", functions["tags"](data)))
    return job_id, options


def _note_index(error: Exception, index: int) -> None:
    add_note(error, f"at inputs[{index}] of submit_many: no job was stored")


def filter_of(
    where: str, filters: JobFilters, registry: Registry, *, is_required: bool = False
) -> JobFilter:
    """Return the filter for the arguments of the method `where`. Raises `ConfigError`."""
    _check_names(where, filters, JobFilters)
    if is_required and all(value is None for value in filters.values()):
        raise ConfigError(f"{where}() needs a filter: status, flow, key, tag, since or until")
    for name, value in filters.items():
        if is_required and value is None and name in ("key", "tag"):
            text = "%s(%s=None) selects all jobs, whatever their %s: omit it if you mean that"
            _log.warning(text, where, name, name)
    if (status := filters.get("status")) is not None:
        check_one_of(f"{where}(status)", status, STATUSES)
    if (key := filters.get("key")) is not None:
        check_id(f"{where}(key)", key)
    if (tag := filters.get("tag")) is not None:
        check_tag(f"{where}(tag)", tag)
    flow, since, until = filters.get("flow"), filters.get("since"), filters.get("until")
    return JobFilter(
        statuses=STATUSES if status is None else [status],
        flow=None if flow is None else name_of(f"{where}(flow)", flow, registry),
        key=key,
        tag=tag,
        since=None if since is None else timestamp_of(f"{where}(since)", since),
        until=None if until is None else timestamp_of(f"{where}(until)", until),
    )


def name_of(setting: str, flow: object, registry: Registry) -> str:
    """Return the name that the jobs of a flow have. Raises `ConfigError`."""
    if isinstance(flow, str):
        return str.__str__(flow)
    require(setting, flow, callable(flow), "a flow or the name of one")
    made = to_flow(flow)
    return registry.registered_name(made) or str(made.meta.name)


def _check_names(where: str, given: Iterable[str], known: type) -> None:
    """Raise the `TypeError` of a call with an unknown keyword."""
    for name in given:
        if name not in known.__annotations__:
            raise TypeError(f"{where}() got an unexpected keyword argument {name!r}")
