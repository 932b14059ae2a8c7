"""Jobs over HTTP: the 202 of a durable flow, and the paths below `/jobs`.

A call of a durable flow responds as soon as its job is stored, with the job's path in `Location`.
There, GET returns the job's status and later its result or error, and DELETE cancels it.

A *job* is one run of a durable flow, which is kept in the server's store and survives restarts. A
*problem* is an error in the JSON format of RFC 9457. `writing` is the format of the response.
"""

import asyncio
import json
import logging
import re
from functools import partial
from typing import Any
from urllib.parse import quote, unquote

from holon_actors.distributed.errors import JobCancelled
from holon_actors.errors import ConfigError
from holon_actors.flows.signatures.result_type import result_encoder
from holon_actors.integrations.content import UNTYPED
from holon_actors.integrations.http.content import JSON, Format, wanted_format
from holon_actors.integrations.http.job_events import JobEvents
from holon_actors.integrations.http.messages import Request, Response
from holon_actors.integrations.http.problems import new_instance, other_method, problem, problem_of
from holon_actors.integrations.http.routes import RouteTable
from holon_actors.jobs import FINISHED
from holon_actors.serving import Code
from holon_actors.serving.jobs import Jobs, JobState, Viewer
from holon_actors.serving.large_results import is_large

JOBS = "/jobs/"
_WAIT = re.compile(r'(?:^|[,;])\s*wait\s*=\s*"?(\d{1,12}(?:\.\d+)?)"?\s*(?:$|[,;])', re.IGNORECASE)
_STREAM = "/stream"

_log = logging.getLogger("holon_actors")


def check_routes(routes: RouteTable) -> None:
    """Raise `ConfigError` if a flow is at or below `/jobs`."""
    for endpoint in routes:
        if f"{endpoint.path}/".startswith(JOBS):
            raise ConfigError(
                f"flow {endpoint.served.name!r} is at {endpoint.path}, but a server with a store"
                " reserves /jobs: give the flow another route"
            )


def preferred_wait(request: Request) -> float:
    """Return the seconds in `Prefer: wait=`. As RFC 7240 demands, an invalid value is ignored."""
    match = _WAIT.search(request.headers.get("prefer", ""))
    return 0.0 if match is None else float(match[1])


async def accepted(state: JobState, request: Request, writing: Format) -> Response:
    """Return the response to a call whose job is stored."""
    response = await _describe_job(state, 202, writing, {})
    prefix = quote(request.prefix.rstrip("/"), errors="replace")
    response.headers["Location"] = f"{prefix}{JOBS}{quote(state.id, safe='')}"
    return response


async def respond_about_job(
    jobs: Jobs, streams: JobEvents, request: Request, viewer: Viewer
) -> Response:
    """Return the response to a request for a path below `/jobs/`."""
    _, _, below_jobs = request.raw_path.removeprefix("/").partition("/")
    is_stream = below_jobs.endswith(_STREAM)
    job_id = unquote(below_jobs.removesuffix(_STREAM))
    methods = ("GET", "HEAD") if is_stream else ("GET", "HEAD", "DELETE")
    if request.method not in methods:
        rule = "the stream of a job accepts GET" if is_stream else "a job accepts GET and DELETE"
        return other_method(request.method, methods, rule)
    if is_stream:
        return await streams.answer(job_id, request, viewer)
    writing = wanted_format(request.headers.get("accept", ""), JSON)
    if writing is None:
        return problem(406, "the response can only be application/json or application/msgpack")
    cancel = request.method == "DELETE"
    answer = await jobs.find(job_id, viewer, cancel=cancel)
    if answer.code is not Code.OK:
        return problem_of(answer, "jobs")
    state: JobState = answer.value
    status = 202 if cancel else 200
    return await _describe_job(state, status, writing, {"progress": state.progress})


def job_problem(state: JobState) -> Response:
    """Return why a job has no result. The text of a flow's own exception is not revealed."""
    assert state.answer is not None
    error = state.answer.error
    instance = new_instance(state.id)
    if state.status not in FINISHED:  # The job or one of its descendants is paused.
        reason = getattr(error, "reason", "")
        text = f"the job is paused ({reason}), and continues when it is resumed"
        return problem(409, text, kind="paused", instance=instance, reason=reason)
    if state.status == "cancelled" and isinstance(error, JobCancelled):
        return problem(409, "the job was cancelled", kind="cancelled", instance=instance)
    return problem_of(state.answer, state.name, key=state.id)


async def _describe_job(
    state: JobState, status: int, writing: Format, extra_fields: dict[str, Any]
) -> Response:
    """Return a response with a job's id, flow and status, and its result or error if it has one."""
    fields = {"id": state.id, "flow": state.name, "status": state.status, **extra_fields}
    write = partial(_body, state, writing, fields)
    is_long = state.answer is not None and is_large(state.answer.value)
    body = await asyncio.to_thread(write) if is_long else write()
    headers = {"Content-Type": writing.content_type, "Cache-Control": "no-store"}
    return Response(status=status, headers=headers, body=body)


def _body(state: JobState, writing: Format, fields: dict[str, Any]) -> bytes:
    """Encode `fields`, together with the job's "result" or "error" if it has one."""
    if state.answer is None:
        return writing.write(UNTYPED, fields)
    if state.answer.code is not Code.OK:
        failure = job_problem(state)
    else:
        try:
            result = result_encoder(state.flow).values(state.answer.value)
            return writing.write(UNTYPED, fields | {"result": result})
        except Exception as error:  # noqa: BLE001  # The user's serializers may raise anything.
            _log.error("job %r: %s", state.id, error)
            text = f"flow {state.name!r} returned a value that is not JSON serializable"
            failure = problem(500, text, instance=new_instance(state.id))
    assert isinstance(failure.body, bytes)
    return writing.write(UNTYPED, fields | {"error": json.loads(failure.body)})
