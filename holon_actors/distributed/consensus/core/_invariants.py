"""Invariants of a member between two steps. Only tests and simulations check them, as a check goes
through the whole log. Cheap checks are assertions where the code could break an invariant.
"""

from functools import lru_cache

from holon_actors.distributed.consensus.core import changes
from holon_actors.distributed.consensus.core._leader_state import LeaderState
from holon_actors.distributed.consensus.core._progress import Sending
from holon_actors.distributed.consensus.core._state import CoreState
from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.entries import EntryKind
from holon_actors.distributed.consensus.core.roles import Role

_COMMAND = EntryKind.COMMAND
_CONFIGURATION = EntryKind.CONFIGURATION
_checked = lru_cache(changes.check)  # Simulations check the same few configurations very often.


def check_invariants(state: CoreState) -> None:
    """Check all invariants of a member. Raises `AssertionError` if one is broken."""
    _check_log(state)
    _check_configurations(state)
    _check_role(state)
    if state.leader_state is not None:
        _check_leader_state(state, state.leader_state)


def _check_log(state: CoreState) -> None:
    log = state.log
    journal = state.journal
    assert log.compacted_index <= log.snapshot.index <= log.emitted <= log.commit <= log.last_index
    assert log.applied <= log.emitted
    assert journal.durable <= journal.written == log.last_index
    assert journal.stored <= journal.number
    index = log.compacted_index
    term = log.compacted_term
    for entry in log:
        assert entry.index == index + 1, entry
        assert entry.term >= term, entry
        index, term, _, _ = entry
    assert (index, term) == (log.last_index, log.last_term)
    assert term <= state.term


def _check_configurations(state: CoreState) -> None:
    log = state.log
    newest = log.snapshot.configuration
    for entry in log:
        if entry.kind == _CONFIGURATION and entry.index > log.snapshot.index:
            newest = Configuration.decode(entry.data)
            assert log.configuration_at(entry.index) == newest
    assert _checked(log.configuration) == newest


def _check_role(state: CoreState) -> None:
    leads = state.role is Role.LEADER
    assert leads == (state.leader == state.node) == (state.leader_state is not None)
    if state.role in (Role.LEADER, Role.CANDIDATE):
        assert state.vote == state.node
    if state.role in (Role.PRE_CANDIDATE, Role.CANDIDATE):
        assert state.leader is None


def _check_leader_state(state: CoreState, leader_state: LeaderState) -> None:
    log = state.log
    recipients = {*log.configuration.members, *leader_state.departing} - {state.node}
    assert {*leader_state.progress} == recipients
    assert not {*leader_state.departing} & {*log.configuration.members}
    for progress in leader_state.progress.values():
        assert progress.match < progress.next <= log.last_index + 1
        assert (progress.meta is not None) == (progress.state is Sending.SNAPSHOT)
        assert progress.round <= leader_state.round
        assert progress.inflight_bytes >= 0
    numbers = [round_.number for round_ in leader_state.rounds]
    assert numbers == sorted(set(numbers))
    assert leader_state.reads == len(leader_state.waiting) + sum(
        len(round_.reads) for round_ in leader_state.rounds
    )
    first_uncommitted = max(log.commit + 1, leader_state.first_index)
    commands = [entry for entry in log if entry.kind == _COMMAND]
    sizes = [len(entry.data) for entry in commands if entry.index >= first_uncommitted]
    assert leader_state.uncommitted_bytes == sum(sizes)
