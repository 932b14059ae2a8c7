"""Checks saved histories against new code, as `job_checks` checks the jobs of a store."""

from __future__ import annotations

from collections.abc import Iterable
from contextvars import copy_context
from pathlib import Path

from holon_actors.durable.admin.job_checks import registry_of
from holon_actors.durable.client import History, load_history
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.errors import JobPaused
from holon_actors.durable.host import check_job
from holon_actors.durable.replay import Registry
from holon_actors.durable.rows import Head, Peers, keys
from holon_actors.errors import ConfigError
from holon_actors.flows import FlowInputError
from holon_actors.runtime import Engine
from holon_actors.serving.catalog import Flows
from holon_actors.storage.memory_store import MemoryStore
from holon_actors.storage.store import ABSENT, Write

__all__ = ["check_histories"]


async def check_histories(files: Iterable[Path], flows: Flows) -> list[JobPaused]:
    """Replay each file, and return an error for each one whose job would pause.

    Raises `ConfigError` if a file cannot be read, or `flows` lacks its flow.
    """
    registry = registry_of(flows)
    async with Engine() as engine:
        found = [await _check(engine, registry, file) for file in files]
    return [error for error in found if error is not None]


async def _check(engine: Engine, registry: Registry, file: Path) -> JobPaused | None:
    history = load_history(file)
    head = history.head
    flow = registry.flow_of(head, Peers())
    if flow is None:
        given = ", ".join(map(repr, registry.catalog.names)) or "none"
        raise ConfigError(
            f"the saved history {str(file)!r} needs the flow {head.flow!r}: add it to `flows`,"
            f" which has {given}"
        )
    connection = StoreConnection(_store_with(history))
    pause = await check_job(connection, engine, flow, head, copy_context())
    if pause is None or (_was_rejected(head) and pause.reason == "flow-changed" and not pause.step):
        return None
    detail = f"in the saved history {str(file)!r}, {pause.detail}"
    return JobPaused(head.id, pause.reason, pause.step, detail)


def _was_rejected(head: Head) -> bool:
    """Return whether a job has failed because its input was invalid for its own code too."""
    is_invalid = head.error.partition(":")[0] == FlowInputError.__name__
    return head.status == "failed" and is_invalid and head.step is None and not head.steps_done


def _store_with(history: History) -> MemoryStore:
    store = MemoryStore(lambda: history.head.created_at)
    rows = dict(sorted(history.rows.items()))
    key = keys.head(history.head.id)
    head_row = rows.pop(key)
    store.table.commit([Write(key, ABSENT, 1, head_row, list(rows.items()))])
    return store
