"""A bug for each rule of entities, of callers' sends, of jobs' asks and of engines as hosts."""

from dataclasses import replace
from functools import partial

import pytest

from holon_actors import AskTimeout
from holon_actors.actors.keyed import repeated_asks
from holon_actors.actors.keyed.core.ownership import Ownership
from holon_actors.actors.keyed.core.store_lease import StoreLease
from holon_actors.actors.keyed.departure import Departure
from holon_actors.actors.keyed.lanes.server import LaneServer
from holon_actors.durable import CodecError
from holon_actors.stored.callers import sending
from holon_actors.stored.core import work_failures, work_queue
from holon_actors.stored.core.rows import KeyRows
from holon_actors.stored.core.transactions import Transactions
from holon_actors.stored.core.work_turns import WorkTurn
from holon_actors.stored.core.writes import KeyWrites
from holon_actors.stored.for_engines import calls, hosting
from holon_actors.stored.turns import encoded_asks
from holon_actors.stored.turns.instance import Instance
from tests.planted.kit import assert_found
from tests.planted.test_roster import grants_for_ever
from tests.planted.test_stored_actors import does_nothing, releases_at_once
from tests.planted.test_stored_effects import applies_effects_at_once
from tests.stored import book_hosts
from tests.stored.book_calls import Books
from tests.stored.for_engines import test_engine_restarts
from tests.stored.hosting import test_last_host
from tests.stored.scenarios import promises_hold

# `test_right_programs.py` runs this one without a bug.
scenario = partial(promises_hold, workload=Books, faults=["crash"])

OPTIONS = {"steps_max": 10**7, "check_determinism": False}

remove_events = KeyRows.remove_events
stop = hosting.Hosting.stop
write_send = sending._Send._write


def is_always(*_):
    return True


async def finds_no_token(*_):
    return None


def admits_a_duplicate(turn, _used, admit=WorkTurn.admit):
    return admit(turn, None)


def restarts_numbers(buffer, last):
    remove_events(buffer, last)
    buffer._last_deleted_event = 0


def ignores_the_id(send, connection, _send_id, used, retention_s):
    return write_send(send, connection, None, used, retention_s)


def notes_no_send(_recipient):
    return does_nothing


def blames_each_message(rows, _):
    return rows.head.crashes - 3


def keeps_the_interval(value, **changes):
    return value if "every_s" in changes else replace(value, **changes)


def stops_at_once(engine_hosting, _timeout_s):
    return stop(engine_hosting, 0)


def during(call, *faults):
    """Return the property with one kind of call, and with a store that takes its time."""
    return partial(promises_hold, workload=Books, faults=faults, calls=[call], delay=0.05)


TWICE = "applied twice"
NOT_LINEARIZABLE = "not linearizable|but lost"

BUGS = {
    # An entity has the promises of a stored actor.
    "a read needs no lease": (
        (StoreLease, "grant", grants_for_ever),
        during("counter", "freeze"),
        NOT_LINEARIZABLE,
    ),
    "a reply does not wait": (
        (KeyWrites, "hold", releases_at_once),
        during("counter", "crash", "outage"),
        NOT_LINEARIZABLE,
    ),
    "a send is not undone": (
        (Transactions, "stage_effects", applies_effects_at_once),
        during("transfer"),
        # No write follows the undone handler, and the next async one of an entity waits for that.
        f"{TWICE}|but received|but applied|the work does not end",
    ),
    "event numbers restart after a delete": (
        (KeyRows, "remove_events", restarts_numbers),
        during("erase"),
        "the same number|is not its log",
    ),
    # The ask of an `EntityRef` counts once without an id.
    "a token is not stored": (
        (encoded_asks.TokenTurn, "add_rows", does_nothing),
        during("counter", "flaky link"),
        f"{TWICE}|{NOT_LINEARIZABLE}",
    ),
    "a token is not looked up": (
        (encoded_asks, "_read_token", finds_no_token),
        during("counter", "flaky link"),
        f"{TWICE}|{NOT_LINEARIZABLE}",
    ),
    # A caller's send takes effect once, and before a later ask.
    "a send ignores its id": ((sending._Send, "_write", ignores_the_id), during("sends"), TWICE),
    "a job's send ignores its id": (
        (sending._Send, "_write", ignores_the_id),
        during("job", "crash"),
        TWICE,
    ),
    "a message ignores the id of an ask": (
        (WorkTurn, "admit", admits_a_duplicate),
        during("one_id"),
        TWICE,
    ),
    "an ask overtakes its task's send": (
        (sending, "begin_send", notes_no_send),
        during("sends"),
        "before the sends",
    ),
    "an ask overtakes its job's send": (
        (sending, "begin_send", notes_no_send),
        during("job", "crash"),
        "the ask of the job",
    ),
    "an ask overtakes the send of an earlier handler": (
        (Instance, "has_followed", is_always),
        during("relay", "flaky link"),
        "overtakes its send",
    ),
    # A message whose handler has saved counts once.
    "a saved message runs again": (
        (work_queue, "mark_saved_changes", does_nothing),
        during("save", "crash"),
        f"{TWICE}|does not end",
    ),
    # The ask of a job outlasts deploys and outages.
    "a job's ask does not wait for a host": (
        (calls.StepCall, "waits_out", does_nothing),
        during("job", "no host", "store down"),
        "has stopped",
    ),
    "a job's ask does not wait for new code": (
        (calls, "is_unreadable", does_nothing),
        book_hosts.callers_deployed_first,
        "is unknown",
    ),
    # An engine may stop while its system goes on, and host again.
    "a client keeps the lane of a stopped engine": (
        (LaneServer, "end_lanes_of", does_nothing),
        book_hosts.rolling_restart,
        "did not reply",
    ),
    "a shutdown cancels handlers": (
        (hosting.Hosting, "stop", stops_at_once),
        partial(book_hosts.rolling_restart, handler_seconds=[2]),
        "have run twice",
    ),
    # A handler that kills its host is found, and no other.
    "a crash is not counted": (
        (work_failures, "count_crash_if_late", does_nothing),
        book_hosts.poison_message,
        "it has crashed",
    ),
    "a bystander is blamed": (
        (work_failures, "count_blames", blames_each_message),
        book_hosts.poison_message,
        "the dead letters are",
    ),
    "a poison reminder repeats": (
        (work_failures, "replace", keeps_the_interval),
        partial(book_hosts.poison_message, kinds=["periodic"]),
        "it has crashed",
    ),
    "an ask crashes one host too many": (
        (repeated_asks, "LOST_HOSTS_MAX", 2),
        book_hosts.poison_ask,
        "it has crashed 3",
    ),
}


@pytest.mark.matrix(
    "a token is not stored", "an ask overtakes its task's send", "a crash is not counted"
)
@pytest.mark.parametrize("bug", BUGS)
def test_the_bug_is_found(bug, monkeypatch):
    patch, with_bug, symptom = BUGS[bug]
    monkeypatch.setattr(*patch)
    assert_found(with_bug, (AssertionError, AskTimeout, CodecError), symptom, **OPTIONS)


def test_an_example_finds_a_stopped_engine_that_forgets_its_callers(monkeypatch):
    monkeypatch.setattr(Ownership, "take_over_callers", does_nothing)
    with pytest.raises(AskTimeout):
        test_engine_restarts.test_a_member_of_the_cluster_reaches_the_next_engine(pause_s=0)


def test_an_example_finds_hosts_that_take_each_other_for_successors(monkeypatch):
    monkeypatch.setattr(Departure, "check_successors", does_nothing)
    with pytest.raises(AssertionError, match="NodeUnreachable"):
        test_last_host.test_hosts_that_stop_together_cut_no_transfer_in_half(nodes="ab", gap_s=0)
