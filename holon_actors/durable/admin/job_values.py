"""Shows the inputs and results of jobs as JSON data, for tools without the user's classes."""

from typing import Any

from holon_actors.durable.client import JobClient
from holon_actors.durable.replay import Registry
from holon_actors.flows.signatures.schema import takes_private_input, takes_secrets
from holon_actors.persistence.codec import load_error, values
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.errors import JobPaused
from holon_actors.persistence.plain_values import plain_of
from holon_actors.persistence.rows import keys
from holon_actors.storage.store import ABSENT, Write


async def plain_result(client: JobClient, job_id: str) -> Any:
    """Wait for a job, and return its result as JSON data. Raises as `await job` does."""
    return values.load_plain(await _result_of(client, job_id), audience="caller")


async def shown_result(client: JobClient, job_id: str) -> Any:
    """Return the result of a job as `plain_result` does, but for an operator."""
    return plain_of(await _result_of(client, job_id)).value


async def _result_of(client: JobClient, job_id: str) -> bytes:
    head, outcome = await client._final_state_of(job_id)
    if outcome is None:
        raise JobPaused(head.id, head.pause_reason or "", head.step, head.error)
    if outcome.is_error:
        raise load_error(outcome.data)
    return outcome.data


# --- the flows that take secrets ---


async def record_secret_flows(connection: StoreConnection, registry: Registry) -> None:
    """Add a row for each flow that takes secrets or hidden fields. It stays, as jobs outlive
    engines.
    """
    flows = [(entry.name, entry.flow) for entry in registry.catalog]
    for name, imported in registry.imported.items():
        flows += [(name, flow) for flow in imported.values()]
    for name, flow in flows:
        if not takes_private_input(flow):
            continue
        # An exported history has hidden fields, and looks only for the key without the suffix.
        key = keys.SECRET_FLOWS + keys.text(name) + (b"" if takes_secrets(flow) else b"hidden")
        version = connection.new_row_version()
        async with connection.time_limit():
            await connection.write_now(Write(key, ABSENT, version, name.encode()))
