"""The random tests of entities find bugs in the rules that their guarantees rest on."""

from dataclasses import replace

import pytest

from holon_actors.durable import CodecError
from holon_actors.durable.entities.owner import activator, asks, drain
from holon_actors.durable.entities.owner.activation import Activation
from holon_actors.durable.entities.owner.asks import Asks
from holon_actors.durable.entities.owner.commits import Commits
from holon_actors.durable.entities.owner.inbox import EntityInbox
from holon_actors.durable.entities.owner.write_buffer import WriteBuffer
from holon_actors.durable.rows.entity_layouts import Stored, delivery
from holon_actors.storage.store import ABSENT, Write
from tests.durable.simulation.entities import takeovers
from tests.durable.simulation.entity_hosts import (
    new_message_class,
    poison_asks,
    poison_messages,
    rolling_upgrade,
)
from tests.planted.kit import assert_found, mutant

scenario = takeovers

OPTIONS = {"check_determinism": False}


@pytest.mark.full
def test_a_read_without_an_ownership_check_is_found(monkeypatch):
    def unchecked(commits, callback):
        if commits.is_durable and not commits.is_fenced:
            callback(True)
        else:
            after_commit(commits, callback)

    after_commit = Commits.after_commit
    monkeypatch.setattr(Commits, "after_commit", unchecked)
    scenario = mutant(takeovers, calls=["counter"])
    assert_found(scenario, AssertionError, "not linearizable", **OPTIONS)


def test_a_reply_before_the_commit_is_found(monkeypatch):
    def at_once(asks, turn, reply):
        if asks._activation.buffer.is_changed:
            asks.send_reply(turn, reply)
        after_commit(asks, turn, reply)

    after_commit = Asks._reply
    monkeypatch.setattr(Asks, "_reply", at_once)
    scenario = mutant(takeovers, calls=["counter"])
    assert_found(scenario, AssertionError, "not linearizable|but lost", **OPTIONS)


@pytest.mark.full
def test_a_send_outside_of_the_transaction_is_found(monkeypatch):
    def send_at_once(activation, handled):
        connection, messages = activation.host.connection, handled.effects.messages
        while messages:
            (to, data, *_), stamp = messages.pop(0), connection.new_row_version()
            stored = Stored(data, connection.ordered(connection.now()), [*activation.name])
            (key, value), signal = delivery(to, stored, stamp.to_bytes(8))
            connection.background.write(Write(key, ABSENT, stamp, value, [signal]))
        return apply(activation, handled)

    apply = Activation.apply
    monkeypatch.setattr(Activation, "apply", send_at_once)
    scenario = mutant(takeovers, calls=["transfer"])
    assert_found(scenario, AssertionError, "applied twice|but received|but applied", **OPTIONS)


def test_a_crash_that_is_not_counted_is_found(monkeypatch):
    monkeypatch.setattr(activator, "count_activation", lambda head, **_: None)
    assert_found(poison_messages, AssertionError, "it has crashed", **OPTIONS)


@pytest.mark.full
def test_a_blamed_bystander_is_found(monkeypatch):
    monkeypatch.setattr(WriteBuffer, "count_blames", lambda buffer, _: buffer.head.crashes - 3)
    assert_found(poison_messages, AssertionError, "the dead letters are", **OPTIONS)


def test_a_poison_reminder_that_repeats_is_found(monkeypatch):
    def keep_interval(value, **changes):
        return value if "every_s" in changes else replace(value, **changes)

    monkeypatch.setattr("holon_actors.durable.rows.key_buffer.replace", keep_interval)
    scenario = mutant(poison_messages, kinds=["periodic"])
    assert_found(scenario, AssertionError, "it has crashed", **OPTIONS)


def test_an_ask_that_crashes_one_host_too_many_is_found(monkeypatch):
    monkeypatch.setattr(asks, "CRASHES_TO_ISOLATE", asks.CRASHES_TO_ISOLATE + 1)
    assert_found(poison_asks, AssertionError, "it has crashed 4", **OPTIONS)


def test_a_stored_message_whose_id_is_not_checked_is_found(monkeypatch):
    monkeypatch.setattr(EntityInbox, "_skip_if_applied", lambda *_: False)
    scenario = mutant(takeovers, calls=["one_id"])
    assert_found(scenario, AssertionError, "applied twice", **OPTIONS)


def test_an_ask_that_overtakes_the_send_of_an_earlier_turn_is_found(monkeypatch):
    monkeypatch.setattr(Activation, "note_send", lambda *_: None)
    scenario = mutant(takeovers, calls=["relay"])
    assert_found(scenario, AssertionError, "overtakes its send", **OPTIONS)


def test_event_numbers_that_restart_after_a_delete_are_found(monkeypatch):
    def restart_numbers(buffer, last):
        remove_events(buffer, last)
        buffer._last_deleted_event = 0

    remove_events = WriteBuffer.remove_events
    monkeypatch.setattr(WriteBuffer, "remove_events", restart_numbers)
    scenario = mutant(takeovers, calls=["erase"])
    assert_found(scenario, AssertionError, "the same number", **OPTIONS)


@pytest.mark.full
@pytest.mark.parametrize(
    ("deploy", "error", "saying"),
    [
        (rolling_upgrade, AssertionError, "a host of version 1"),
        (new_message_class, CodecError, "is unknown"),
    ],
    ids=["version", "message class"],
)
def test_an_old_host_that_keeps_a_new_message_is_found(monkeypatch, deploy, error, saying):
    async def stay(activation, wanted):
        return False

    monkeypatch.setattr(Activation, "_move_to", stay)
    assert_found(deploy, error, saying, **OPTIONS)


def test_a_shutdown_that_cancels_turns_is_found(monkeypatch):
    async def drop_at_once(self, timeout_s):
        self._host.abort()

    monkeypatch.setattr(drain.Drain, "run", drop_at_once)
    scenario = mutant(rolling_upgrade, turn_seconds=[1])
    assert_found(scenario, AssertionError, "have run twice", **OPTIONS)
