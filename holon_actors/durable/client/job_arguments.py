"""Checks the keyword arguments of the methods that submit or select jobs."""

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from datetime import datetime
from typing import Any, NamedTuple, TypedDict

from holon_transports.codec.django_values import without_django_values

from holon_actors.durable.client.job_lists import JobFilter
from holon_actors.durable.replay import Registry, job_name_of
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow
from holon_actors.flows.decorator import to_flow
from holon_actors.flows.durations import Duration
from holon_actors.jobs import STATUSES
from holon_actors.persistence.codec.inputs import encode_input, may_change_input
from holon_actors.persistence.drivers import open_driver
from holon_actors.persistence.rows import (
    IfQueued,
)
from holon_actors.persistence.submits.new_jobs import (
    NewJob,
    SubmitOptions,
    Tags,
    check_flow_name,
    check_tag,
    check_tags,
    flow_and_name,
    new_job,
    timestamp_of,
)
from holon_actors.runtime.execution import PriorityLevel
from holon_actors.typed_values.setting_checks import check_id, check_one_of, require
from holon_actors.util.user_errors import add_note
from holon_actors.util.values.item_copies import IMMUTABLE, is_flat, snapshot

# After encoding this many inputs, `submit_many` lets other tasks run.
_ENCODED_AT_ONCE = 100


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


class KeywordFilters(TypedDict, total=False):
    """The filters that `jobs` has no parameter of its own for."""

    key: str | None
    tag: str | None
    since: datetime | None
    until: datetime | None
    error: str | None
    cause: str | None
    finished_since: datetime | None
    finished_until: datetime | None
    retrying: bool | None


class JobFilters(KeywordFilters, total=False):
    """The filters of `jobs`, `count`, `cancel_all`, `resume_all`, `delete_all` and `retry_now`."""

    status: str | None
    flow: Any


class ManyInputs(NamedTuple):
    """The checked arguments of `submit_many`."""

    flow: Flow[Any, Any] | None
    name: str
    shared: SubmitOptions
    # For each job: its input, which may be encoded, its id if it is given one, and its options.
    jobs: list[tuple[Any, str | None, SubmitOptions]]
    has_own_ids: bool


def reject_connection(options: Mapping[str, Any]) -> None:
    """Raise `ConfigError` if the options of `execute` have a connection."""
    if options.get("connection") is not None:
        raise ConfigError(
            "execute(connection): the job would not start before the commit: use submit, and wait"
            " for the job after the transaction"
        )


def many_inputs(
    target: Any, registry: Registry, inputs: Any, options: Mapping[str, Any]
) -> ManyInputs:
    """Read the inputs, and call the functions among the options. Raises `ConfigError`."""
    is_list = isinstance(inputs, Iterable) and not isinstance(inputs, str | bytes | Mapping)
    require("submit_many(inputs)", inputs, is_list, "a list with the input of each job")
    _check_names("submit_many", options, ManyJobOptions)
    functions = {
        name: options[name] for name in ("id", "key", "tags") if callable(options.get(name))
    }
    is_function = "id" in functions or options.get("id") is None
    require("submit_many(id)", options.get("id"), is_function, "a function from an input to its id")
    # The results of the functions are checked for each input. Here a valid string stands for each.
    placeholders = {name: name for name in functions}
    shared = SubmitOptions.checked("submit_many", **{**options, **placeholders})
    flow, name = flow_and_name(target, registry.name_of(target))
    jobs = []
    # A generator may change and yield the same object again, so its items are copied.
    may_refill = not isinstance(inputs, Collection)
    for index, data in enumerate(inputs):
        try:
            if may_refill and _is_copied_as_bytes(flow, data):
                stored = encode_input(flow, data, has_id="id" in functions)
            else:
                stored = without_django_values(snapshot(data) if may_refill else data)
            jobs.append((stored, *_options_of(data, shared, functions)))
        except Exception as error:
            _note_index(error, index)
            raise
    return ManyInputs(flow, name, shared, jobs, "id" in functions)


def _is_copied_as_bytes(flow: Flow[Any, Any] | None, data: Any) -> bool:
    """Return whether to encode an input at once, as a snapshot would cost as much. A `TestEngine`
    needs the object, and a validator needs a copy that it may change.
    """
    is_simple = type(data) in IMMUTABLE or (type(data) is dict and is_flat(data))
    if is_simple or open_driver() is not None:
        return False
    return flow is None or not may_change_input(flow)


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
    has_id = job_id is not None
    if job_id is None:
        job_id = random_bytes(16).hex()
    job = new_job(job_id, nonce, target, data, name=name, has_id=has_id)
    check_flow_name("submit(flow)", job.head.flow)
    options.apply_to(job.head)
    return job


async def jobs_for(
    many: ManyInputs, random_bytes: Callable[[int], bytes], *, may_wait: bool = True
) -> list[NewJob]:
    """Return the jobs of a `submit_many`."""
    flow = many.flow
    name = many.name
    jobs = []
    for index, (data, job_id, options) in enumerate(many.jobs):
        try:
            jobs.append(job_for(flow or name, name, data, job_id, options, random_bytes))
        except Exception as error:
            _note_index(error, index)
            raise
        if may_wait and len(jobs) % _ENCODED_AT_ONCE == 0:
            await asyncio.sleep(0)
    return jobs


def _options_of(
    data: Any, options: SubmitOptions, functions: Mapping[str, Callable[[Any], Any]]
) -> tuple[str | None, SubmitOptions]:
    """Return the id and the options of one job, by calling the functions with its input."""
    job_id = None
    if "id" in functions:
        job_id = functions["id"](data)
        check_id("submit_many(id)", job_id)
    if "key" in functions:
        key = functions["key"](data)
        if key is not None or options.if_queued != "append":
            check_id("submit_many(key)", key)
        options = replace(options, key=None if key is None else str.__str__(key))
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
        raise ConfigError(f"{where}() needs a filter, such as status, flow, key, tag or error")
    # A job may lack these, so None could also mean the jobs without one.
    for name in ("key", "tag", "error", "cause"):
        if is_required and filters.get(name, "") is None:
            raise ConfigError(
                f"{where}({name}=None) would select jobs with any {name}: omit it if you mean that"
            )
    flow = filters.get("flow")
    flow_name = None if flow is None else name_of(f"{where}(flow)", flow, registry)
    return checked_filter({**filters, "flow": flow_name}, lambda name: f"{where}({name})")


def checked_filter(filters: Mapping[str, Any], setting_of: Callable[[str], str]) -> JobFilter:
    """Return the filter for `JobFilters` whose flow is a name. Methods, commands and pages all use
    it, and `setting_of` returns what their users call a filter. Raises `ConfigError`.
    """
    fields: dict[str, Any] = {}
    for name, value in filters.items():
        if value is None:
            continue
        setting = setting_of(name)
        fields[name] = value
        match name:
            case "status":
                check_one_of(setting, value, STATUSES)
                fields["statuses"] = [fields.pop(name)]
            case "key":
                check_id(setting, value)
            case "tag":
                check_tag(setting, value)
            case "error":
                has_text = isinstance(value, str) and bool(value.strip())
                require(setting, value, has_text, "a part of an error's text, which is not empty")
            case "cause":
                has_text = isinstance(value, str) and bool(value.strip())
                require(setting, value, has_text, "a cause of `holon jobs errors`, and not empty")
            case "retrying":
                require(setting, value, isinstance(value, bool), "True or False")
            case "since" | "until" | "finished_since" | "finished_until":
                fields[name] = timestamp_of(setting, value)
    return JobFilter(**fields)


def name_of(setting: str, flow: object, registry: Registry) -> str:
    """Return the name that the jobs of a flow have. Raises `ConfigError`."""
    if isinstance(flow, str):
        return str.__str__(flow)
    require(setting, flow, callable(flow), "a flow or the name of one")
    as_flow = to_flow(flow)
    return registry.registered_name(as_flow) or str(job_name_of(as_flow))


def variable_of_variant(flow: object) -> str | None:
    """Return the name that clients give to the jobs of a variant, or None for any other flow."""
    if not isinstance(flow, Flow) or job_name_of(flow) == flow.meta.name:
        return None
    return job_name_of(flow)


def _check_names(where: str, names: Iterable[str], typed_dict: type) -> None:
    """Raise the `TypeError` of a call with an unknown keyword."""
    for name in names:
        if name not in typed_dict.__annotations__:
            raise TypeError(f"{where}() got an unexpected keyword argument {name!r}")
