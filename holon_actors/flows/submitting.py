"""`submit`: a durable function starts a job that is independent of its own."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from typing import Any, Literal

from holon_actors.errors import ConfigError
from holon_actors.flows.durations import Duration
from holon_actors.flows.inputs import NO_INPUT
from holon_actors.flows.probe import Recorder, active_probe
from holon_actors.typed_values.setting_checks import require

__all__ = ["submit"]


async def submit(
    flow_or_name: Callable[..., Any] | str,
    data: Any = NO_INPUT,
    *,
    id: str | None = None,  # noqa: A002  # the name that users expect
    timeout: Duration | None = None,
    priority: int | str = 0,
    delay: Duration | datetime = 0,
    key: str | None = None,
    tags: str | Iterable[str] | None = None,
    if_queued: Literal["append", "skip", "replace"] = "append",
) -> str:
    """Submit a job from a durable function, and return its id without waiting for it. The arguments
    are those of `DurableEngine.submit`.

    The job is submitted exactly once, whatever crashes, retries and resumes follow. It is no child:
    it inherits no key, tags or priority, and continues if its submitter is cancelled or deleted.
    For each tag of its submitter, the filter `tag="holon.from:TAG"` finds it. That also holds for
    the jobs that it submits in turn, for the first 32 tags of such a chain.

    The call is a step named `submit(FLOW)`. Once started, it finishes even if the submitter is
    cancelled. It is not repeated if the new job has been deleted, but another flow, input, `id` or
    `key` makes it another call. The job inherits the caller, the context and the trace, and stays
    queued until an engine has its flow.

    Raises:
        ConfigError: an option is invalid, or the caller is not a durable function in a job.
        FlowInputError: the input is not valid for the flow.
        KeyReused: the id belongs to a job with another flow, key or input.
    """
    recorder = active_probe.get()
    if not isinstance(recorder, Recorder):
        raise ConfigError(
            "flows.submit() works only in a function with durable=True that runs as a job of a"
            " DurableEngine, and not inside its steps: elsewhere use DurableEngine.submit()"
        )
    is_valid = bool(flow_or_name) if isinstance(flow_or_name, str) else callable(flow_or_name)
    require("flows.submit(flow)", flow_or_name, is_valid, "a flow or the name of one")
    options = {
        "id": id,
        "timeout": timeout,
        "priority": priority,
        "delay": delay,
        "key": key,
        "tags": [*tags] if isinstance(tags, Iterator) else tags,
        "if_queued": if_queued,
    }
    return await recorder.submit(flow_or_name, data, options)
