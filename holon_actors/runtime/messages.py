"""The messages between the actors of one engine. They are in one process, so values are not
copied.

An *execution* is one submitted run of a flow. Each running flow occupies one of the engine's
*slots*, and a *grant* is the right to run one or more executions in a slot (see `planner.py`).
"""

import asyncio
from dataclasses import dataclass
from typing import Any

from holon_actors.actors import ActorRef
from holon_actors.runtime.execution import Execution
from holon_actors.runtime.planner import SlotGrant

AnyGrant = SlotGrant[Execution[Any]]


class Wake:
    """To the scheduler: something has changed, plan again."""

    __slots__ = ()


@dataclass(slots=True)
class RunGrant:
    """To an executor: run the executions of this grant."""

    grant: AnyGrant
    begun: asyncio.Task[None] | None = None  # the first execution's task, if it is already running


@dataclass(slots=True)
class AddExecutors:
    """To the supervisor: start more executors."""

    count: int


@dataclass(slots=True)
class RemoveExecutor:
    """To the supervisor: stop this executor, which is no longer needed."""

    executor: ActorRef[Any]
