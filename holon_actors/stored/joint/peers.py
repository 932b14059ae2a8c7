"""The leader's way to the share of another host. `guest` is the other end."""

import asyncio
from collections.abc import Collection
from dataclasses import replace
from typing import Any

from holon_actors.actors.keyed.remote_route import RemoteRoute
from holon_actors.actors.keyed.router import KeyRef
from holon_actors.actors.keyed.stored_messages import RunShare, Transact, TransactionNews
from holon_actors.actors.remote.conversations.proxies import take_lost_process
from holon_actors.actors.remote.sending.reply_future import ReplyFuture
from holon_actors.stored.core import joint
from holon_actors.stored.core.batches import Report
from holon_actors.stored.core.leading import PeerShare
from holon_actors.stored.core.shares import Entry


def identify_host(ref: KeyRef) -> object:
    """Return a value that the keys of one other host share, or None for a key without a route."""
    route = ref._router.routes[ref._shard]
    if isinstance(route, RemoteRoute):
        return route.conversation
    return None if route is None else route.system  # In a test, a host may be another system here.


def pack_entry(entry: Entry) -> list[Any]:
    """Return what another host needs of its parts of a transaction."""
    request = entry.request
    identity = request.id, request.job, request.seed, request.has_callers_id, request.digest
    return [
        entry.number,
        request.needs_id_to_write,
        entry.parts,
        *identity,
        request.id_s,
        request.trace,
    ]


def unpack_entry(packed: list[Any]) -> Entry:
    """Undo `pack_entry`."""
    number, needs_id_to_write, parts, ask_id, job, seed, has_callers_id, digest, id_s, trace, *_ = (
        packed
    )
    request = Transact(parts, ask_id, job, seed, has_callers_id, digest, id_s, trace)
    request.needs_id_to_write = needs_id_to_write
    return Entry(number, request, parts)


class Peer(PeerShare):
    """The share of the host that has the key `ref`. `attempt` is a random number that names it."""

    def __init__(self, ref: KeyRef, attempt: int) -> None:
        super().__init__()
        self._ref = ref
        self._attempt = attempt
        # A held key stays with its host, even if its shard moves meanwhile.
        self._route = ref._router.routes[ref._shard]

    async def take_round(self, request: RunShare, left_out: Collection[int]) -> None:
        """Have the host take a round. That is never repeated: one attempt names one write."""
        new_entries, own_left_out = self.begin_round(left_out)
        entries = [*map(pack_entry, new_entries)]
        request = replace(request, attempt=self._attempt, entries=entries, left_out=own_left_out)
        try:
            report = Report(*await self._ask(request))
        except Exception as error:  # noqa: BLE001  # If it lasts, the caller gets it from a key.
            reason = str(error) or f"the host of {self._ref.address} is silent"
            self.take_failure(reason, take_lost_process(error))
            self.announce(is_committed=False)
        else:
            self.take_report(report, request.size)

    async def _ask(self, request: RunShare) -> Any:
        route = self._route
        ref = self._ref
        if not isinstance(route, RemoteRoute):
            return await ref.ask(request, joint.HOLD_S)
        reply = ReplyFuture(loop=asyncio.get_running_loop())
        number = route.ask(ref, ref._key, request, None, reply, joint.HOLD_S)
        try:
            async with asyncio.timeout(joint.HOLD_S):
                return await reply
        finally:
            route.end_ask(number, request, reply)

    def announce(self, *, is_committed: bool) -> None:
        """Tell the host that the batch is committed, or that its share never will be."""
        news = TransactionNews(self._attempt, is_committed)
        if isinstance(self._route, RemoteRoute):
            self._route.tell(self._ref, self._ref._key, news, None, has_waited=True)
        else:
            self._ref.tell(news)
