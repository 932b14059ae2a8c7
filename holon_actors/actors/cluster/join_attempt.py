"""Carries out one call of `cluster.join`: tries all seeds at once, until one accepts this node.

A *seed* is a node that the user has named as a way into the cluster. All nodes may be given the
same list, so this node may be among the seeds. If it is, and no other seed can be reached, it
starts the cluster by itself.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from holon_actors.actors.cluster.errors import ClusterUnreachable
from holon_actors.actors.errors import NodeUnreachable
from holon_actors.actors.remote.endpoints import endpoint_text, named_peer


@dataclass(slots=True)
class _Seed:
    url: str
    endpoint: str
    key_name: str  # the `peer` option of the URL, or ""
    address: str  # the advertised endpoint, once the seed has responded
    failure: str | None = None  # why the last connection has failed


class JoinAttempt:
    """The state of one join. Raises `InvalidAddress` if one of the `urls` is not an endpoint.

    `connect` takes an endpoint and a key name, and returns the advertised endpoint or raises
    `NodeUnreachable`. `ask_to_join` returns when the node at that endpoint has accepted this one.
    """

    def __init__(
        self,
        urls: list[str],
        own_address: str,
        connect: Callable[[str, str], Awaitable[str]],
        ask_to_join: Callable[[str], Awaitable[None]],
    ) -> None:
        self.seeds: list[_Seed] = []
        for url in dict.fromkeys(urls):
            endpoint = endpoint_text(url)
            self.seeds.append(_Seed(url, endpoint, named_peer(url), address=endpoint))
        self._own_address = own_address
        self._connect = connect
        self._ask_to_join = ask_to_join
        self._is_welcomed = False
        self._finished = asyncio.Event()

    async def run(self, timeout_s: float, backoff_s: float) -> bool:
        """Return True once a seed has accepted this node, or False if this node is a seed itself
        and no other one responds. Raises `ClusterUnreachable`.
        """
        if not self._other_seeds():
            return False
        try:
            async with asyncio.timeout(timeout_s), asyncio.TaskGroup() as group:
                tasks = [
                    group.create_task(self._join_through(seed, backoff_s))
                    for seed in self._other_seeds()
                ]
                await self._finished.wait()
                for task in tasks:
                    task.cancel()
        except TimeoutError:
            if not self._is_welcomed and not self._is_own_seed():
                urls = ", ".join(seed.url for seed in self.seeds)
                reasons = dict.fromkeys(seed.failure or "no response" for seed in self.seeds)
                raise ClusterUnreachable(urls, timeout_s, "; ".join(reasons)) from None
        return self._is_welcomed

    async def _join_through(self, seed: _Seed, backoff_s: float) -> None:
        """Connect to a seed until it responds, and then ask it to accept this node."""
        while True:
            try:
                seed.address = await self._connect(seed.endpoint, seed.key_name)
                break
            except NodeUnreachable as error:
                seed.failure = error.reason
            self._finish_if_alone()
            await asyncio.sleep(backoff_s)
        seed.failure = None
        if seed.address == self._own_address:
            self._finish_if_alone()
            return
        await self._ask_to_join(seed.address)
        self._is_welcomed = True
        self._finished.set()

    def _finish_if_alone(self) -> None:
        all_others_failed = all(seed.failure is not None for seed in self._other_seeds())
        if self._is_own_seed() and all_others_failed:
            self._finished.set()

    def _is_own_seed(self) -> bool:
        return any(seed.address == self._own_address for seed in self.seeds)

    def _other_seeds(self) -> list[_Seed]:
        return [seed for seed in self.seeds if seed.address != self._own_address]
