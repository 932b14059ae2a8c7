"""Writes the results of a partition in the same transaction as its offset.

This is the writer for `guarantee="exactly-once"`. A *member* is one consumer of the group, and a
parameter `state` is this member's `Partition`. Starting a producer for a partition *fences* the
earlier producers: the broker rejects their transactions from then on.

A result stays in memory until that transaction has succeeded. After a failure the commit is *in
doubt*: it may have happened. Starting a new producer ends the transaction, and the offset at the
broker then shows one of three outcomes:

- It is the new offset, so the transaction has succeeded.
- It is the old offset, so the transaction is repeated with the same results.
- It is neither, so another member has had the partition meanwhile.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from holon_actors.integrations.consuming.session import Session
from holon_actors.integrations.consuming.source import Settled
from holon_actors.integrations.kafka.clients import Clients
from holon_actors.integrations.kafka.partition import Partition
from holon_actors.integrations.kafka.results import Results

RETRY_S = 1.0

_logger = logging.getLogger("holon_actors")


@dataclass(eq=False, repr=False)
class ExactWriter:
    """Writes with transactions. `explain` returns a line about an error of a write."""

    _clients: Clients
    _results: Results
    _session: Session
    _explain: Callable[[Exception], Awaitable[str]]

    async def write(self, done: Sequence[Settled]) -> None:
        """Keep the results and dead letters of finished messages for the next commit."""
        for settled in done:
            state, record = settled.message.origin
            settled.is_deferred = True
            state.uncommitted[record.offset] = settled
            state.transactions.write(record.offset, *self._results.sent_for(settled))
            state.progress.finish(record.offset)

    async def commit(self, state: Partition, *, attempts: bool) -> bool:
        """Commit what is due, and return whether that has succeeded. If the partition has turned
        out to be another member's, `state.is_taken` is set.
        """
        assert state.transactions is not None
        clock = asyncio.get_running_loop().time
        if state.is_taken or clock() < state.retry_at:
            return False
        try:
            if state.in_doubt is not None and not await self._recover(state):
                state.is_taken = True
                return False
            # `change` is the offset and the metadata that the broker does not have yet.
            change = state.to_commit(attempts=attempts)
            if change is not None:
                state.in_doubt = change
                await state.transactions.commit(*change)
                self._committed(state, change)
        except Exception as error:  # noqa: BLE001  # aiokafka raises errors of many kinds
            if not state.transactions.suspects:
                state.retry_at = clock() + RETRY_S
                why = f"partition {state.name.partition}: {await self._explain(error)}"
                _logger.warning("topic %s, %s", state.name.topic, why)
                self._session.note_problem(state.name, why)
            return False
        self._session.note_problem(state.name, None)
        return True

    def _committed(self, state: Partition, change: tuple[int, str]) -> None:
        """Count the messages that a successful commit covers as written."""
        assert state.transactions is not None
        for offset in state.transactions.forget(*change, among=state.uncommitted):
            settled = state.uncommitted.pop(offset)
            self._session.outbox.count(settled)
            self._results.note_written(settled)
        state.committed(*change)

    async def _recover(self, state: Partition) -> bool:
        """Learn what became of a transaction. Returns False if another member has committed."""
        assert state.transactions is not None
        assert state.in_doubt is not None
        our_commits = state.saved, state.in_doubt
        # Check before the restart, because a new producer would fence that other member.
        if await self._saved(state) not in our_commits:
            return False
        await state.transactions.restart()
        await self._sort_out(state)
        saved = await self._saved(state)
        if saved == state.in_doubt:
            self._committed(state, saved)
        state.in_doubt = None
        return saved in our_commits

    async def _saved(self, state: Partition) -> tuple[int, str]:
        """Return the offset and the metadata that the broker has for the partition."""
        committed = (await self._clients.committed([state.name]))[state.name]
        return committed.offset, committed.metadata or ""

    async def _sort_out(self, state: Partition) -> None:
        """Find the records that have made the broker reject a batch.

        The records of that batch are the *suspects*. Each is sent alone, in a transaction that is
        then aborted. A record that is rejected again is replaced by a plainer one, such as a dead
        letter. If there is none, the record is held for a later attempt, and its partition waits.
        """
        transactions = state.transactions
        assert transactions is not None
        suspects, transactions.suspects = transactions.suspects, []
        has_cause = False
        for offset in suspects:
            settled = state.uncommitted[offset]
            untried = deque(self._results.sent_for(settled))
            while untried:
                sent = untried.popleft()
                fault = await transactions.fault_of(sent)
                if fault is None:
                    continue
                has_cause = True
                if not self._results.fall_back(settled, sent.topic, fault):
                    self._results.hold(settled)
                    state.reopen(offset)
                    break
                untried = deque(self._results.sent_for(settled))
            else:
                transactions.write(offset, *self._results.sent_for(settled))
        if suspects:
            if not has_cause:
                # Each record was accepted alone, so the batch was too large for the topic.
                transactions.sends_alone = True
            await transactions.restart()
