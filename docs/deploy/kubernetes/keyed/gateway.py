"""The flows that the gateway serves over HTTP. Each asks a key."""

import os
from collections.abc import AsyncIterator
from pathlib import Path
from uuid import uuid4

from counters import Counter

from holon_actors import ClusterClient, Curve, current_call, flow, needs, resource

STORE = Path(os.environ["GATEWAY_STORE_FILE"]).read_text().strip()


@resource
async def client() -> AsyncIterator[ClusterClient]:
    security = Curve(os.environ["GATEWAY_KEY"], authorized=os.environ["GATEWAY_AUTHORIZED"])
    async with ClusterClient(store=STORE, security=security) as keys:
        # A new gateway must not become ready unless it can reach a host. This ask changes nothing.
        await keys.ref(Counter, "probe").ask(Counter.add(0), timeout=60)
        yield keys


@flow
async def count(key: str, *, keys: ClusterClient = needs(client)) -> int:
    """Add one to the counter of a key, and return its total."""
    write_id = current_call().headers.get("idempotency-key") or uuid4().hex
    total: int = await keys.ref(Counter, key).ask(Counter.add(1), id=write_id)
    return total
