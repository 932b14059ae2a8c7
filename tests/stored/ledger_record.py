"""Compares what the callers of `ledgers` have seen with what the store has in the end."""

from collections import Counter
from dataclasses import dataclass, field

from tests.stored.ledgers import Summary, find_partner, has_reminder


@dataclass
class Seen:
    """What the caller of a key and its follower have seen during the failures."""

    last_number: int = 0
    # The pairs of an entered number and the position in its receipt, one for each reply.
    receipts: list[tuple[int, int]] = field(default_factory=list)
    # The pairs of a position and an event.
    followed: list[tuple[int, str]] = field(default_factory=list)


@dataclass
class Stored:
    """What a new host has of a key. `history` has pairs of a position and an event."""

    state: Summary
    history: list[tuple[int, str]]

    def list_numbers(self, verb):
        """Return the numbers that the ledger has "entered", "received" or "fired", in order."""
        words = (event.split() for _, event in self.history)
        return [int(number) for event_verb, number in words if event_verb == verb]


def find_faults(seen_by_key, stored_by_key):
    """Return a sentence for each broken guarantee."""
    faults = []
    for key, seen in seen_by_key.items():
        stored = stored_by_key[key]
        entered = stored.list_numbers("entered")
        received = stored_by_key[find_partner(key)].list_numbers("received")
        planned = list(filter(has_reminder, entered))
        faults_of_key = [
            *_check_asks(seen, stored),
            *_check_effects("message", entered, received),
            *_check_order("message", received),
            *_check_effects("reminder", planned, stored.list_numbers("fired")),
            *_check_history(seen, stored),
        ]
        faults += [f"{key}: {fault}" for fault in faults_of_key]
    return faults


def _check_asks(seen, stored):
    entered = stored.list_numbers("entered")
    confirmed = {number for number, _ in seen.receipts}
    # An ask without a reply may have taken effect or not.
    possible = set(entered).intersection(range(1, seen.last_number + 1))
    yield from _check_effects("ask", confirmed | possible, entered)
    yield from _check_order("ask", entered)
    events = dict(stored.history)
    for number, position in seen.receipts:
        if events.get(position) != f"entered {number}":
            yield f"the reply to the ask {number} has shown a state that is not stored"


def _check_effects(kind, expected, effects):
    """Check that each of the expected numbers has had one effect, and no other number any."""
    counts = Counter(effects)
    for number in sorted(set(expected) - counts.keys()):
        yield f"the {kind} {number} is lost"
    for number in sorted(counts.keys() - set(expected)):
        yield f"the {kind} {number} has no cause"
    for number, count in counts.items():
        if count > 1:
            yield f"the {kind} {number} has taken effect {count} times"


def _check_order(kind, numbers):
    if numbers != sorted(numbers):
        yield f"the {kind}s are out of order"


def _check_history(seen, stored):
    positions = [position for position, _ in stored.history]
    if positions != list(range(1, len(positions) + 1)):
        yield "the history is not numbered from 1 without holes"
    summary = Summary()
    for _, event in stored.history:
        summary.add(event)
    if summary != stored.state:
        yield "the history differs from the state"
    if seen.followed != stored.history:
        yield "the follower has seen another history"
