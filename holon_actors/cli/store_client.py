"""Opens a store for the commands, through a `DurableEngine` that runs no jobs.

An engine keeps retrying while its store is unavailable, so `responding` sets a time limit.
"""

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager

import click

from holon_actors.cli.output.logs import only_errors
from holon_actors.durable import DurableEngine
from holon_actors.storage.addresses import store_at


@asynccontextmanager
async def client_at(
    address: str, timeout_s: float, *, create: bool = False
) -> AsyncIterator[DurableEngine]:
    """Connect to a store. Raises `StoreUnavailable`, and `ConfigError` if it does not exist or
    cannot be used.
    """
    store = store_at(address, create=create)
    if store.name == ":memory:":
        raise click.UsageError("--store: no other process can use a store in memory")
    engine = DurableEngine(store)
    try:
        with only_errors("holon_actors.durable"):  # the error explains why the store is unavailable
            async with responding(engine, timeout_s):
                await engine.start()
        yield engine
    finally:
        await engine.shutdown(0.0)


def responding(
    engine: DurableEngine, timeout_s: float, job_id: str | None = None
) -> AbstractAsyncContextManager[None]:
    """Raise `StoreUnavailable` if the block takes longer than `timeout_s`."""
    return engine._jobs.connection.time_limit(job_id, timeout_s)
