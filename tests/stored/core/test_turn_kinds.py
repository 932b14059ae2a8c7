"""The kinds of turns decide from values alone. No test here has an event loop or an actor."""

from itertools import count

import pytest

from holon_actors import Rejected
from holon_actors.actors.keyed.stored_messages import AskWithId
from holon_actors.durable import KeyReused, OutcomeUnknown
from holon_actors.persistence.rows import (
    DEAD_LETTERS,
    EntityHead,
    Name,
    SendId,
    Stored,
    UsedId,
    Work,
)
from holon_actors.storage.store import ABSENT
from holon_actors.stored.core import work_failures, work_queue
from holon_actors.stored.core.ask_turns import AskTurn, MessageCodec
from holon_actors.stored.core.ids import KeyIds
from holon_actors.stored.core.rows import KeyRows
from holon_actors.stored.core.turns import Ending
from holon_actors.stored.core.work_turns import Failure, Recipient, WorkTurn
from holon_actors.stored.core.writes import KeyWrites
from holon_actors.stored.turns.encoded_asks import TokenTurn

NAME = Name("Account", "ada")
ID_KEY = NAME.id_key("1")
NOW = 10_000.0
TEXTS = MessageCodec(
    wire_digest=str.encode,
    request_digest=lambda _message: b"",
    plain_digest=str.encode,
    dump_reply=str.encode,
    load_reply=lambda data, _ask_id: data.decode(),
    copy_reply=str,
)


class Key:
    """The pure parts of a new key."""

    def __init__(self):
        self.rows = KeyRows(EntityHead(*NAME), ABSENT, [], count(1).__next__, lambda: NOW)
        self.ids = KeyIds(KeyWrites(self.rows, (0, b""), b"", 1, b""), lambda: NOW + 60)

    def ask(self, message, seed=""):
        return AskTurn(AskWithId("1", message, seed=seed), message, ID_KEY, self.ids, TEXTS)

    def deliver(self, data=b"pay", *, sent_at=NOW, send_id=None):
        """Put a message into the page of the inbox, and return its work."""
        stored = Stored(data, sent_at, id=send_id, wire_digest=data)
        work = Work(NAME.inbox + b"1", stored)
        self.rows.open_inbox().page.append(work)
        return work

    def attempt(self, work, refusal=None):
        recipient = Recipient(
            load_message=lambda stored: stored.data.decode("ascii"),
            explain_no_transaction=lambda _message: None,
            describe_error=lambda error: Failure(b"error", str(error), None),
            read_latest_time=lambda: NOW,
        )
        return WorkTurn(work, self.rows, recipient, self.ids, refusal)

    def take_puts(self):
        return dict(self.rows.write().puts)

    def count_dead_letters(self):
        return sum(key.startswith(DEAD_LETTERS) for key in self.take_puts())


@pytest.fixture
def key():
    return Key()


def run_to_end(turn, result=None):
    assert turn.admit(None) is None
    ending = turn.finish(result, has_replied=False)
    turn.add_rows(has_changes=True)
    return ending


def test_a_duplicate_gets_the_first_reply_without_a_handler(key):
    assert run_to_end(key.ask("pay"), "paid") == Ending(is_answered=True, reply="paid")
    used = UsedId.of(key.take_puts()[ID_KEY])
    assert key.ask("pay").admit(used) == Ending(is_answered=True, reply="paid")


def test_only_the_ask_of_a_step_may_repeat_its_id_with_another_message(key):
    run_to_end(key.ask("pay"), "paid")
    used = key.ids.take_use(ID_KEY)
    assert isinstance(key.ask("refund").admit(used).refusal, KeyReused)
    assert key.ask("refund", seed="step").admit(used).reply == "paid"


def test_a_save_spends_the_id_before_there_is_a_reply(key):
    turn = key.ask("pay")
    turn.admit(None)
    turn.add_rows(has_changes=True)
    assert turn.has_rows
    assert isinstance(key.ask("pay").admit(key.ids.take_use(ID_KEY)).refusal, OutcomeUnknown)


def test_a_failed_ask_leaves_its_id_free(key):
    turn = key.ask("pay")
    turn.admit(None)
    assert turn.fail(ValueError()) == Ending()
    assert not key.rows.is_changed


def test_a_stashed_step_derives_other_jobs_in_its_next_run(key):
    turn = key.ask("pay", seed="step")
    turn.finish(None, has_replied=True)
    assert not turn.has_rows
    assert turn.make_stashed_ask().seed == "step+"


@pytest.mark.parametrize("has_changes", [False, True])
def test_a_token_is_written_only_with_a_change(key, has_changes):
    turn = TokenTurn(AskWithId("-", "pay"), "pay", b"token", key.ids)
    turn.finish("paid", has_replied=False)
    turn.add_rows(has_changes=has_changes)
    assert (b"token" in key.take_puts()) == has_changes


def test_a_message_ends_in_the_checkpoint_of_its_handler(key):
    work = key.deliver()
    assert run_to_end(key.attempt(work)).outcome == "handled"
    assert work.key in key.rows.write().deletes


def test_a_stashed_message_stays_stored(key):
    work = key.deliver()
    turn = key.attempt(work)
    turn.note_stash()
    assert run_to_end(turn) == Ending()
    assert turn.waits_in_stash
    assert work_queue.is_current(key.rows, work)


def test_a_message_is_a_dead_letter_after_five_failures(key):
    work = key.deliver()
    outcomes = [key.attempt(work).fail(ConnectionError()).outcome for _ in range(5)]
    assert outcomes == [*["failed"] * 4, "dead-letter"]
    assert key.count_dead_letters() == 1


def test_a_rejected_message_is_not_retried(key):
    assert key.attempt(key.deliver()).fail(Rejected("no")).outcome == "dead-letter"


def test_a_message_whose_handler_has_saved_never_runs_again(key):
    work = key.deliver()
    interrupted = key.attempt(work)
    interrupted.admit(None)
    interrupted.note_saved_changes()
    interrupted.add_rows(has_changes=True)
    assert "called save()" in key.attempt(work).admit(None).report.text


def test_the_refusal_of_a_table_counts_as_a_failed_attempt(key):
    work = key.deliver()
    assert key.attempt(work, refusal=ValueError("taken")).admit(None).outcome == "failed"
    assert work_failures.count_failures(key.rows, work.key) == 1


@pytest.mark.parametrize(("age_s", "outcome"), [(3_000, "failed"), (4_000, "dead-letter")])
def test_an_unreadable_message_waits_an_hour_for_a_deploy(key, age_s, outcome):
    work = key.deliver(b"\xff", sent_at=NOW - age_s)
    endings = [key.attempt(work).admit(None) for _ in range(5)]
    assert endings[-1].outcome == outcome


@pytest.mark.parametrize(("asked", "letter_count"), [("pay", 0), ("refund", 1)])
def test_a_message_whose_id_an_ask_has_used_does_not_run(key, asked, letter_count):
    work = key.deliver(send_id=[*SendId("1", b"pay", None, None)])
    run_to_end(key.ask(asked), "done")
    assert key.attempt(work).admit(key.ids.take_use(ID_KEY)).needs_write
    assert not work_queue.is_current(key.rows, work)
    assert key.count_dead_letters() == letter_count
