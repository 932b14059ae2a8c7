"""Runs `flows.submit` as a step, so that a replay does not submit the job again.

The step's result is the id of the new job. A replay matches the step by the flow, the input, the id
and the key, so a change of its other options does not pause a job. `host.submit_once.SubmitOnce`
stores the job.

A *replay* runs a job's code again, and answers each step from its *record* in the store. The
*owner* of a job is the engine that runs it.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from holon_actors.durable.replay.calls import Step, StepCall, current_position
from holon_actors.durable.replay.compiling import step_name
from holon_actors.flows import flow
from holon_actors.flows.calling.engine_hooks import internal
from holon_actors.flows.decorator import to_flow
from holon_actors.persistence.codec.inputs import plain_form
from holon_actors.persistence.rows import JobRecord

_NAME_START = "submit("


@dataclass(slots=True, eq=False, repr=False)
class Submission:
    """The input of such a step. The owner of the job sets `store`, which returns the job's id."""

    target: Any
    data: Any
    options: dict[str, Any]
    store: Callable[[Submission], Awaitable[str]] | None = None


async def submit_as_step(submission: Submission) -> str:
    """Return the id of the submitted job."""
    target = submission.target
    if isinstance(target, str):
        target_flow = None
        step = _step_for(target)
    else:
        target_flow = to_flow(target)
        step = _step_for(step_name(target_flow))
    program = current_position.get().program
    identity = [plain_form(target_flow, submission.data)]
    for option in ("id", "key"):
        value = submission.options[option]
        identity.append(value if isinstance(value, str) else None)
    digest = program.digest(step.name, step.flow, identity)
    call = StepCall(step.name, digest, has_effects=True, step=step, value=submission)
    job_id: str = await program.result_of(program.request(call))
    return job_id


def is_submission(record: JobRecord) -> bool:
    """Return whether a record has the name of such a step."""
    return record.name.startswith(_NAME_START)


async def _store(submission: Any) -> str:
    job_id: str = await submission.store(submission)
    return job_id


@lru_cache(maxsize=1_024)
def _step_for(flow_name: str) -> Step:
    name = f"{_NAME_START}{flow_name})"
    return Step(
        name=name,
        flow=flow(internal(_store), name="flows.submit", isolation="loop"),
        pacing=(),
        isolation=None,
        limits=(),
        at_most_once=False,
        is_message=True,
    )
