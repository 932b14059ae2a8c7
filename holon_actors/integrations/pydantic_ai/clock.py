"""Gives an agent's messages the same timestamps in every replay.

A durable *job* continues after a restart by a *replay*: its code runs again, and each finished
*step* returns its stored result. If a step gets another input than before, the job pauses. That
would happen to a job that passes an agent's messages to a step, for example to save them, because
the messages would have new timestamps. pydantic-ai has only a private function to replace its
clock.
"""

import logging
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import cache
from importlib import import_module
from typing import Any

from holon_actors import flows
from holon_actors.util.private_names import missing_private_name

_log = logging.getLogger("holon_actors.durable")


def timestamps_of_job() -> AbstractContextManager[None]:
    """Return a context in which pydantic-ai stamps its messages with `flows.now()`."""
    override_now_utc = _find_override()
    if override_now_utc is None:
        return nullcontext()
    context: AbstractContextManager[None] = override_now_utc(flows.now)
    return context


@cache
def _find_override() -> Any:
    """Return `override_now_utc`, or log once that it is missing. Most jobs work without it."""
    with suppress(ImportError, AttributeError):
        return import_module("pydantic_ai._utils").override_now_utc

    feature = "a job that passes an agent's messages to a step"
    _log.error("%s", missing_private_name("pydantic-ai-slim", "override_now_utc", feature))
    return None
