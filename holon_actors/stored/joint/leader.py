"""Leads one batch of transactions, and answers their callers.

A transaction waits at this host's *desk*, in the *line* of its busiest key. The *heat* of a line is
the number of transactions that want its key. The keys that one host has in the batch are a *share*,
and the other hosts are *peers*. `core.leading` decides their *rounds*, in which they run handlers.

A transaction is *patient* if an earlier attempt has met a busy key. It then has a batch of its own,
and waits longer. It is *beaten* if an older batch has one of its keys, and then waits in that line.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from holon_actors.actors.errors import ActorStopped
from holon_actors.actors.kernel.asks.reject import reject
from holon_actors.actors.keyed.addresses import make_address
from holon_actors.actors.keyed.router import KeyRef
from holon_actors.actors.keyed.stored_messages import RunShare, Transact
from holon_actors.stored.core import joint
from holon_actors.stored.core.batches import Age, BatchFailed, KeyName, Outcome, Verdict
from holon_actors.stored.core.joint import Participant, Phase
from holon_actors.stored.core.leading import Agreement, Judgement, Round, judge, split_if_stuck
from holon_actors.stored.core.lines import Enlisted
from holon_actors.stored.core.shares import Entry
from holon_actors.stored.joint.peers import Peer, identify_host
from holon_actors.stored.joint.share import Share
from holon_actors.stored.turns.hold import Hold

if TYPE_CHECKING:
    from holon_actors.stored.joint.desk import Desk


class _Member(NamedTuple):
    """One transaction of the batch. It has an entry in each of its shares, first in the own one."""

    transaction: Enlisted
    entries: list[Entry]
    positions: list[list[int]]  # For each entry, the positions of its parts in the transaction.


class Batch:
    """Some transactions on their way to one commit. `age` ranks them among other batches.

    The constructor gets in line at the keys of this host, so that the desk's next batch finds them
    taken. Only a patient transaction first waits for its busy key.
    """

    def __init__(self, desk: Desk, age: Age, transactions: Sequence[Enlisted]) -> None:
        self._desk = desk
        self._since, self._number = age
        self._members: list[_Member] = []
        self._peers: dict[object, Peer] = {}  # By their hosts.
        for transaction in transactions:
            self._add(transaction)
        own_entries = [member.entries[0] for member in self._members]
        self._share = Share(desk, age, len(own_entries), own_entries)
        self._agreement = Agreement(own_entries, [*self._peers.values()])
        first = transactions[0]
        self._is_patient = first.request.is_patient
        # The caller sends a patient transaction to the host of the key that was busy.
        has_busy_key = self._is_patient and own_entries and desk.is_own(first.asked)
        self._busy_key = first.asked if has_busy_key else None
        if self._busy_key is None:
            self._share.claim_keys()

    def _add(self, transaction: Enlisted) -> None:
        """Divide a transaction among the hosts of its keys."""
        desk = self._desk
        own_positions = []
        other_positions: dict[object, tuple[KeyRef, list[int]]] = {}
        for position, line in enumerate(transaction.lines):
            if desk.is_own(line.name):
                own_positions.append(position)
                continue
            ref = desk.make_ref(line.name)
            host = identify_host(ref)
            if host is None:
                desk.lines.leave_batch(transaction)  # A key without a host holds up no other.
                desk.start_task(self._wait_for_host(transaction, line.name))
                return
            _, positions = other_positions.setdefault(host, (ref, []))
            positions.append(position)
        if not own_positions:
            desk.turn_away(transaction, Outcome.OBSTACLE, "its keys have moved")
            return
        number = len(self._members)
        request = transaction.request
        parts = request.parts
        own_parts = [parts[position] for position in own_positions] if other_positions else parts
        member = _Member(transaction, [Entry(number, request, own_parts)], [own_positions])
        for host, (ref, positions) in other_positions.items():
            if host not in self._peers:
                self._peers[host] = Peer(ref, desk.draw_number())
            entry = Entry(number, request, [parts[position] for position in positions])
            self._peers[host].entries[number] = entry
            member.entries.append(entry)
            member.positions.append(positions)
        self._members.append(member)

    async def _wait_for_host(self, transaction: Enlisted, name: KeyName) -> None:
        desk = self._desk
        probe = Transact([[*name, []]], is_probe=True)  # It runs no handler.
        time_left_s = max(transaction.late_at - desk.loop.time(), 0.01)
        try:
            await desk.make_ref(name).ask(probe, min(joint.HOLD_S, round(time_left_s, 2)))
        except Exception as error:  # noqa: BLE001  # If it lasts, the caller gets it from that key.
            desk.turn_away(transaction, Outcome.OBSTACLE, str(error) or repr(error))
        else:
            desk.put_back(transaction, transaction.line, transaction.size_max)

    # --- the keys ---

    async def run(self) -> None:
        """Hold the keys until the outcome."""
        share = self._share
        failure: BaseException | None = None
        try:
            if self._busy_key is not None:
                await share.hold_first(self._busy_key)
                share.claim_keys()
            await share.wait_for_keys(self._desk.store.id, is_patient=self._is_patient)
            await self._settle()
            if not self._agreement.is_empty:
                failure = await self._store()
        except BatchFailed as error:
            failure = error
        except BaseException as error:
            failure = ActorStopped(self._desk.system.name, "stopped", error)
            raise
        finally:
            self._announce()  # This comes first, as the peers hold their keys until then.
            share.end_write()  # The keys now begin the writes for which some answers wait.
            try:
                self._answer_all(failure)
            finally:
                share.close()  # A free key may run a message at once, and begin an unrelated write.

    async def _settle(self) -> None:
        """Leave out transactions until all shares agree."""
        agreement = self._agreement
        share = self._share
        next_round = agreement.plan_first_round() if self._peers else None
        while True:
            if next_round is not None:
                await self._take_round(next_round)
            agreement.leave_out(self._list_departed())
            await share.take_round(agreement.left_out)
            has_changes = bool(self._peers) and share.has_changes()
            next_round = agreement.plan_round(has_own_changes=has_changes)
            if next_round is None:
                return

    def _list_departed(self) -> list[int]:
        members = enumerate(self._members)
        return [number for number, member in members if member.transaction.reply.done()]

    async def _take_round(self, planned: Round) -> None:
        has_table = self._share.has_table or any(peer.has_table for peer in self._peers.values())
        request = RunShare(
            since=self._since,
            batch=self._number,
            size=len(self._members),
            store_id=self._desk.store.id,
            is_patient=self._is_patient,
            has_table=has_table,
            may_seal=planned.may_seal,
            is_writing=planned.is_writing,
        )
        peers = cast("Sequence[Peer]", planned.peers)
        rounds = [peer.take_round(request, self._agreement.left_out) for peer in peers]
        await (rounds[0] if len(rounds) == 1 else asyncio.gather(*rounds))

    async def _store(self) -> BaseException | None:
        """Seal all shares, and commit. Return the callers' error if the outcome is unknown."""
        share = self._share
        seal = self._agreement.plan_seal(has_own_changes=share.has_changes())
        if seal.peers:
            await self._take_round(seal)
        other_writes = self._agreement.collect_writes(is_writing=seal.is_writing)
        if not seal.is_writing:
            await share.confirm_snapshot()
            return None
        # The only peer of a lone transaction has got its keys after the last look at the caller.
        if other_writes and len(self._members) == 1 and self._list_departed():
            raise BatchFailed("its caller has left")
        participant = Participant(self._number, is_leader=True)
        doubt, (first_write, *own_writes) = await share.seal(participant)
        doubt.commit(first_write, [*own_writes, *other_writes])
        self._desk.count_batch(self._members[0].transaction)
        await doubt.outcome  # The write is now applied, or can no longer be.
        if participant.phase is Phase.ABORTED:
            raise BatchFailed(doubt.obstacle, doubt.refusal)
        if participant.phase is Phase.COMMITTED:
            return None
        # An answer of the store is lost, so only a load of the keys shows what is stored.
        return ActorStopped(make_address(*self._members[0].transaction.line.name), "restarted")

    def _announce(self) -> None:
        """Tell the peers the outcome if it is known. Each could also find it out by itself."""
        if not self._peers:
            return
        is_committed = self._share.is_committed
        for peer in self._peers.values():
            if is_committed is not None and (peer.writes or peer.is_open):
                peer.announce(is_committed=is_committed)

    # --- the callers ---

    def _answer_all(self, failure: BaseException | None) -> None:
        left_out = self._agreement.left_out
        # Each answer lowers these.
        heats = [member.transaction.heat for member in self._members]
        size = len(self._members)
        judgements = {}
        for number, member in enumerate(self._members):
            if failure is None and number not in left_out:
                self._confirm(member, heats[number])
            else:
                size_max = member.transaction.size_max
                judgements[number] = judge(member.entries, failure, size, size_max)
        if judgements:
            final = split_if_stuck([*judgements.values()], size)
            self._end_uncommitted(dict(zip(judgements, final, strict=True)), heats)

    def _end_uncommitted(self, judgements: dict[int, Judgement], heats: Sequence[int]) -> None:
        """Put each transaction back into a line, or give its caller a verdict."""
        postponed = []
        for number, judgement in judgements.items():
            member = self._members[number]
            transaction = member.transaction
            is_beaten_here = (
                judgement.outcome is Outcome.BEATEN and judgement.cause is member.entries[0]
            )
            if judgement.outcome is Outcome.AGAIN or is_beaten_here:
                postponed.append((transaction, judgement))
            else:
                self._decline(transaction, judgement, heats[number])
            for entry in member.entries:
                entry.end(entry.outcome)  # An error's traceback has the entry, which is a cycle.
        for transaction, judgement in reversed(postponed):
            line = transaction.line
            if judgement.outcome is Outcome.BEATEN:
                line = transaction.lines[_find_part(transaction, judgement.result)]
            self._desk.put_back(transaction, line, judgement.size_max)

    def _confirm(self, member: _Member, heat: int) -> None:
        transaction, entries, positions = member
        by_part = entries[0].result
        if len(entries) > 1:
            by_part = [()] * len(transaction.lines)
            for entry, own_positions in zip(entries, positions, strict=True):
                for position, replies in zip(own_positions, entry.result, strict=True):
                    by_part[position] = replies
        replies = [reply for part in by_part for reply in part]
        lead = transaction.lines.index(transaction.line)
        verdict = Verdict(int(Outcome.YES), replies, lead, heat)
        self._desk.lines.remove(transaction)
        self._answer_when_idle(transaction, verdict, cast("Sequence[Hold]", entries[0].keys))

    def _answer_when_idle(
        self,
        transaction: Enlisted,
        verdict: Verdict,
        holds: Sequence[Hold],
        _error: BaseException | None = None,
    ) -> None:
        """Answer a stored transaction once its keys here have created their jobs, or have erased.

        The keys are free meanwhile, and other transactions of the batch do not wait.
        """
        for index, hold in enumerate(holds):
            if hold.is_writing:
                rest = holds[index + 1 :]
                hold.call_after_write(partial(self._answer_when_idle, transaction, verdict, rest))
                return
        self._desk.answer(transaction, verdict)

    def _decline(self, transaction: Enlisted, judgement: Judgement, heat: int) -> None:
        desk = self._desk
        outcome, result, size_max, cause = judgement
        desk.lines.remove(transaction)
        if outcome is None:
            reject(transaction.reply, result)
            return
        lead = transaction.lines.index(transaction.line)
        if outcome in (Outcome.BUSY, Outcome.BEATEN):
            busy_key: KeyName = result
            lead = _find_part(transaction, busy_key)
            heat = heat if transaction.lines[lead] is transaction.line else 0
            result = f"{make_address(*busy_key)} was busy"
        lost_process = ""
        for peer in self._peers.values():
            if cause is not None and peer.entries.get(cause.number) is cause:
                lost_process = peer.lost_process
        verdict = Verdict(
            outcome=int(outcome),
            result=result,
            lead=lead,
            heat=heat,
            since=transaction.since,
            size_max=size_max,
            lost_process=lost_process,
        )
        desk.answer(transaction, verdict)


def _find_part(transaction: Enlisted, name: Sequence[Any]) -> int:
    """Return the position of a key in a transaction. Another host sends `name` as a list."""
    return [line.name for line in transaction.lines].index(tuple(name))
