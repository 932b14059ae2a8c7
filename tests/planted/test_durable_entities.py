"""The random tests of entities find bugs in the rules that their guarantees rest on."""

from holon_actors.durable.entities.activation import Activation
from holon_actors.durable.entities.commits import Commits
from holon_actors.durable.rows.entity_layouts import Stored, delivery
from holon_actors.storage.store import ABSENT, Write
from tests.durable.simulation.entities import takeovers
from tests.planted.kit import assert_found, mutant

scenario = takeovers

OPTIONS = {"check_determinism": False}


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
    def at_once(activation, turn, reply):
        if activation.buffer.is_changed:
            activation._send_reply(turn, reply, is_owner=True)
        after_commit(activation, turn, reply)

    after_commit = Activation._reply
    monkeypatch.setattr(Activation, "_reply", at_once)
    scenario = mutant(takeovers, calls=["counter"])
    assert_found(scenario, AssertionError, "not linearizable|but lost", **OPTIONS)


def test_a_send_outside_of_the_transaction_is_found(monkeypatch):
    def send_at_once(activation, handled):
        connection, messages = activation.host.connection, handled.effects.messages
        while messages:
            (to, data), stamp = messages.pop(0), connection.new_row_version()
            stored = Stored(data, connection.ordered(connection.now()), [*activation.name])
            (key, value), signal = delivery(to, stored, stamp.to_bytes(8))
            connection.write(Write(key, ABSENT, stamp, value, [signal]), retry_config_errors=True)
        return apply(activation, handled)

    apply = Activation.apply
    monkeypatch.setattr(Activation, "apply", send_at_once)
    scenario = mutant(takeovers, calls=["transfer"])
    assert_found(scenario, AssertionError, "applied twice|but received|but applied", **OPTIONS)
