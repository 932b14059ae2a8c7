"""Who may read a dashboard, and who may control a system by it."""

from __future__ import annotations

import sys
from typing import Any

import pytest

from holon_actors.actors.admin import (
    Deliver,
    PauseActor,
    ReadTrace,
    ResumeActor,
    StartTrace,
    StepActor,
    StopActor,
    StopTrace,
)
from holon_actors.serving.bearer_tokens import BearerTokens
from holon_actors.viz.dashboard.control import request_of
from holon_actors.viz.dashboard.guards import is_of, may_control, names_loopback, owner_of


@pytest.mark.parametrize(
    "host", ["127.0.0.1:3400", "localhost:3400", "LOCALHOST", "[::1]:80", "[::1]", "127.0.0.1"]
)
def test_loopback_may_be_named_in_each_of_its_ways(host: str) -> None:
    assert names_loopback(host)


@pytest.mark.parametrize(
    "host",
    ["", "shop.example", "shop.example:3400", "127.0.0.1.shop.example", "localhost:x", ":3400"],
)
def test_other_names_are_refused(host: str) -> None:
    assert not names_loopback(host)


TABLE = """\
  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:0D48 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 28 1
   1: 0200007F:D431 0100007F:0D48 01 00000000:00000000 02:00000000 00000000  1001        0 29 2
   2: 0100007F:D431 0100007F:0D48 01 00000000:00000000 02:00000000 00000000  1000        0 30 2
"""


@pytest.mark.skipif(sys.byteorder == "big", reason="the table is that of another machine")
def test_the_table_of_connections_tells_whose_a_client_is() -> None:
    server = ("127.0.0.1", 3400)
    assert owner_of(("127.0.0.1", 54321), server, TABLE) == 1000
    assert owner_of(("127.0.0.2", 54321), server, TABLE) == 1001
    assert owner_of(("127.0.0.1", 54322), server, TABLE) is None


@pytest.mark.skipif(sys.byteorder == "big", reason="the table is that of another machine")
def test_a_client_with_a_socket_of_ipv6_is_found_too() -> None:
    host = "0000000000000000FFFF00000100007F"
    line = f"   0: {host}:D432 {host}:0D48 01 00000000:00000000 00:00000000 00000000  1002  0 31 1"
    assert owner_of(("127.0.0.1", 54322), ("127.0.0.1", 3400), TABLE + line) == 1002


@pytest.mark.skipif(sys.byteorder == "big", reason="the table is that of another machine")
def test_a_connection_that_the_table_leaves_out_is_looked_for_again_and_then_refused() -> None:
    server = ("127.0.0.1", 3400)
    without = "".join(TABLE.splitlines(keepends=True)[:2])
    ours, theirs = ("127.0.0.1", 54321), ("127.0.0.2", 54321)
    assert is_of([1000], ours, server, iter([[without], [TABLE]]).__next__)
    assert not is_of([1000], theirs, server, iter([[without], [TABLE]]).__next__)
    assert not is_of([1000], ours, server, lambda: [without])
    assert not is_of([1000], theirs, server, list)  # as on a machine without such tables


def test_nobody_may_control_without_a_token() -> None:
    assert not may_control(BearerTokens([]), "")
    assert not may_control(BearerTokens([]), "Bearer ")
    assert not may_control(BearerTokens(["secret"]), "Bearer wrong")
    assert may_control(BearerTokens(["secret"]), "Bearer secret")


def test_orders_become_requests() -> None:
    assert request_of({"do": "stop", "path": "/user/a"}) == StopActor("/user/a", False, 5.0)
    assert request_of({"do": "kill", "path": "/user/a"}) == StopActor("/user/a", True, 5.0)
    assert request_of({"do": "pause", "path": "/user/a"}) == PauseActor("/user/a", 60.0)
    assert request_of({"do": "resume", "path": "/user/a"}) == ResumeActor("/user/a")
    assert request_of({"do": "step", "path": "/user/a"}) == StepActor("/user/a", 5.0)
    assert request_of({"do": "trace", "path": "/user/a"}) == StartTrace("/user/a")
    assert request_of({"do": "read", "trace": 3}) == ReadTrace(3)
    assert request_of({"do": "end", "trace": 3}) == StopTrace(3)
    told = request_of({"do": "tell", "path": "/user/a", "message": "1"})
    assert told == Deliver("/user/a", "1", False, 5.0)


@pytest.mark.parametrize(
    "order",
    [None, [], {}, {"do": "stop"}, {"do": "stop", "path": 1}, {"do": "start", "path": "/user/a"}],
)
def test_anything_else_is_no_order(order: Any) -> None:
    with pytest.raises(ValueError, match="valid command"):
        request_of(order)
