"""Finds the node that had an idempotency key before another node joined.

Keys are hashed over the nodes, and by default each node keeps the results of its keys in memory. A
node that joins takes over some keys, but not their results, and would run those calls again. So
until it has served for the lifetime of a key, the key's *earlier* nodes are asked first.

The router asks on the node's behalf, because a node need not know its peers.
"""

import asyncio
from collections.abc import Iterable

from holon_actors.errors import HolonError
from holon_actors.mesh.messages import HasKey
from holon_actors.mesh.service_table import KnownNode
from holon_actors.serving.stored_answers import KEEP_S


def earlier_nodes(ranked: Iterable[KnownNode], now: float) -> list[KnownNode]:
    """Return the nodes that may have had a key before the first of `ranked`, which has all nodes
    in the key's order.

    A node had the key only while all that rank before it had not joined yet. So of n nodes, about
    log n are returned.
    """
    earlier = []
    first_join = None  # the earliest time at which a node of a better rank has joined
    for node in ranked:
        if node.joined_at is None:
            if first_join is None:  # The key goes to a shared store, or nothing is known.
                break
            continue
        if first_join is not None and node.joined_at > first_join:
            continue
        if first_join is not None:
            earlier.append(node)
        first_join = node.joined_at
        if now - first_join > KEEP_S:
            break
    return earlier


async def find_holder(nodes: list[KnownNode], question: HasKey, limit_s: float) -> str | None:
    """Return the instance that has a key, or None. A node that does not reply within `limit_s`
    counts as one without it, as it could not give the result either.
    """

    async def has_key(node: KnownNode) -> bool:
        if node.ref is None or not node.connected:
            return False
        try:
            return await node.ref.ask(question, timeout=limit_s) is True
        except HolonError:
            return False

    replies = await asyncio.gather(*map(has_key, nodes))
    return next((node.instance for node, has in zip(nodes, replies, strict=True) if has), None)
