"""The small parts of the transport: limits, counts, log records, reasons."""

from __future__ import annotations

import logging

import pytest
import zmq
from holon_transports.zeromq import ZmqSettings
from holon_transports.zeromq._connection_count import ConnectionCount
from holon_transports.zeromq._context import LimitedLog
from holon_transports.zeromq._identity import is_identity, new_identity
from holon_transports.zeromq._monitor import SocketEvent, refusal
from hypothesis import given
from hypothesis import strategies as st

from holon_actors.errors import ConfigError


@pytest.mark.parametrize("name", ZmqSettings.__dataclass_fields__)
@pytest.mark.parametrize("value", [0, -1, float("nan")])
def test_every_limit_is_above_zero(name, value):
    with pytest.raises(ConfigError, match=name):
        ZmqSettings(**{name: value})


def test_limits_that_contradict_each_other_are_refused():
    with pytest.raises(ConfigError, match="probe_patience_s"):
        ZmqSettings(probe_s=5, probe_patience_s=5)
    with pytest.raises(ConfigError, match="reconnect_max_s"):
        ZmqSettings(reconnect_first_s=1, reconnect_max_s=1)


def test_identities_differ_and_are_known_as_ours():
    made = {new_identity() for _ in range(100)}
    assert len(made) == 100
    assert all(map(is_identity, made))
    assert not any(map(is_identity, (b"", b"\0abcd", b"holon1", b"x" * 22, b"holon1" + bytes(17))))


@given(st.lists(st.tuples(st.booleans(), st.integers(0, 8))), st.integers(1, 5))
def test_a_connection_may_stay_while_there_are_no_more_than_allowed(story, most):
    connections, there = ConnectionCount(most), set()
    for opened, descriptor in story:
        if opened:
            there.add(descriptor)
            assert connections.opened(descriptor) == (len(there) <= most)
        else:
            there.discard(descriptor)
            connections.closed(descriptor)


def test_connections_whose_end_was_not_reported_are_found_by_counting_again():
    connections = ConnectionCount(3)
    for descriptor in (1, 2, 3):
        assert connections.opened(descriptor)
    assert not connections.opened(4)
    connections.recount(lambda descriptor: descriptor > 2)
    assert connections.opened(5)
    assert not connections.opened(6)


def test_an_unexplained_end_is_reported_once_with_whether_messages_came():
    connections = ConnectionCount(9)
    for descriptor in range(1, 7):
        connections.opened(descriptor)
    connections.refused()  # 1, whose number libzmq does not report
    connections.explain_end(2)
    for descriptor in (1, 2, 3, 4, 5):
        connections.closed(descriptor)
    assert connections.has_ended(3)
    assert not connections.has_ended(2)
    assert connections.ended(active=[4, 6]) == (2, {4})
    assert connections.ended(active=[4, 6]) == (0, set())


def test_a_failed_handshake_explains_an_end_that_is_told_later_and_no_other():
    connections = ConnectionCount(9)
    connections.opened(1)
    connections.refused()
    assert connections.ended(active=[]) == (0, set())
    connections.closed(1)
    assert connections.ended(active=[]) == (0, set())
    connections.refused()  # for a connection that was already removed
    assert connections.ended(active=[]) == (0, set())
    connections.opened(2)
    connections.closed(2)
    assert connections.ended(active=[]) == (1, set())


def test_a_number_that_is_used_again_needs_an_explanation_of_its_own():
    connections = ConnectionCount(9)
    connections.explain_end(1)
    connections.opened(1)
    connections.closed(1)
    assert connections.ended(active=[]) == (1, set())


def test_a_flood_is_two_lines_a_while_apart_and_the_second_counts(caplog):
    now = 0.0
    limited_log = LimitedLog("orders", lambda: now)
    with caplog.at_level(logging.WARNING):
        for now in (0.0, 0.1, 5.0, 9.9, 10.0, 10.1):  # noqa: B007 - the clock reads it
            limited_log.warn("kind", "it is refused")
        limited_log.warn("another kind", "as well")
    assert [record.getMessage() for record in caplog.records] == [
        "orders: it is refused",
        "orders: it is refused (and 3 more like it before)",
        "orders: as well",
    ]


@pytest.mark.parametrize("with_keys", [False, True])
def test_only_failed_handshakes_have_a_reason(with_keys):
    for kind in (zmq.EVENT_ACCEPTED, zmq.EVENT_DISCONNECTED, zmq.EVENT_HANDSHAKE_SUCCEEDED):
        assert refusal(SocketEvent(kind, 0), with_keys=with_keys) is None
    for kind in (
        zmq.EVENT_HANDSHAKE_FAILED_AUTH,
        zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL,
        zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL,
    ):
        assert refusal(SocketEvent(kind, 0), with_keys=with_keys)
