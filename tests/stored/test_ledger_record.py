"""The record of the test on several hosts notices each way of breaking a guarantee."""

import pytest

from tests.stored.ledger_record import Seen, Stored, find_faults
from tests.stored.ledgers import KEYS, Summary, find_partner

KEY = KEYS[0]
EVENTS = ["entered 9", "entered 10", "fired 10"]
RECEIVED = ["received 9", "received 10"]


def store(events):
    state = Summary()
    for event in events:
        state.add(event)
    return Stored(state, list(enumerate(events, 1)))


def check(events=EVENTS, received=RECEIVED, receipts=((9, 1),), followed=None, stored=None):
    """Return the faults of a key whose caller has asked up to 10."""
    stored = stored or store(events)
    seen = Seen(10, list(receipts), followed or stored.history)
    faults = find_faults({KEY: seen}, {KEY: stored, find_partner(KEY): store(received)})
    return [fault.removeprefix(f"{KEY}: ") for fault in faults]


def test_an_ask_without_a_reply_may_take_effect_or_not():
    assert check() == []
    assert check(events=["entered 9"], received=["received 9"]) == []


FAULTS = {
    "the ask 8 is lost": {"receipts": [(8, 1)]},
    "the ask 11 has no cause": {"events": [*EVENTS, "entered 11"]},
    "the ask 10 has taken effect 2 times": {"events": [*EVENTS, "entered 10"]},
    "the asks are out of order": {"events": [*EVENTS, "entered 8"]},
    "the reply to the ask 9 has shown a state that is not stored": {"receipts": [(9, 1), (9, 2)]},
    "the message 10 is lost": {"received": RECEIVED[:1]},
    "the message 8 has no cause": {"received": ["received 8", *RECEIVED]},
    "the message 10 has taken effect 2 times": {"received": [*RECEIVED, "received 10"]},
    "the messages are out of order": {"received": RECEIVED[::-1]},
    "the reminder 10 is lost": {"events": EVENTS[:2]},
    "the reminder 10 has taken effect 2 times": {"events": [*EVENTS, "fired 10"]},
    "the history is not numbered from 1 without holes": {
        "stored": Stored(store(EVENTS).state, list(zip((1, 2, 4), EVENTS, strict=True)))
    },
    "the history differs from the state": {
        "stored": Stored(store(EVENTS[::-1]).state, store(EVENTS).history)
    },
    "the follower has seen another history": {"followed": store(EVENTS[:2]).history},
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_is_named(fault):
    assert fault in check(**FAULTS[fault])
