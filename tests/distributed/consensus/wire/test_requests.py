"""Tests of the checks on requests to a member."""

from __future__ import annotations

import dataclasses
from typing import Any

import pytest
from holon_transports.codec import dumps, loads, register_message, wire_name

from holon_actors.distributed.consensus.wire import requests
from holon_actors.distributed.consensus.wire.requests import UNKNOWN_REQUEST, objection_to

_ANSWERS = (requests.Answers, requests.LogLine)
_REQUESTS = [
    each
    for each in vars(requests).values()
    if isinstance(each, type) and each.__module__ == requests.__name__ and each not in _ANSWERS
]
_GOOD = (
    requests.OpenSession(),
    requests.CloseSession(1),
    requests.Submit(1, 1, [2], b"", 3),
    requests.Reads(False, b""),
    requests.WaitingRead(1.5, b"", 1),
    requests.Withdraw(1),
    requests.Describe(),
    requests.IsReplicating(),
    requests.ChangeMembers({"d": "tcp://127.0.0.1:1"}, {}, ["c"], [], ["a"]),
    requests.HandOver("b"),
    requests.TakeSnapshot(),
    requests.ReadLog(10),
)


def test_every_request_has_an_example_here() -> None:
    assert {*map(type, _GOOD)} == {*_REQUESTS}


@pytest.mark.parametrize("request_", _GOOD, ids=lambda each: type(each).__name__)
def test_a_request_with_good_fields_is_accepted(request_: Any) -> None:
    assert objection_to(request_) is None


@pytest.mark.parametrize(
    ("request_", "field"),
    [(each, field.name) for each in _GOOD for field in dataclasses.fields(each)],
    ids=lambda each: each if isinstance(each, str) else type(each).__name__,
)
def test_each_field_of_a_request_is_checked(request_: Any, field: str) -> None:
    bad = dataclasses.replace(request_, **{field: object()})
    assert objection_to(bad) not in (None, UNKNOWN_REQUEST)


@pytest.mark.parametrize("other", [requests.Answers([], "", {}, 0), None, "text"])
def test_a_class_that_is_not_listed_is_refused(other: Any) -> None:
    assert objection_to(other) == UNKNOWN_REQUEST


@pytest.mark.parametrize(
    "known", [*_GOOD, requests.Answers([1], "a", {}, 5)], ids=lambda each: type(each).__name__
)
def test_fields_that_a_later_version_has_added_are_skipped(known: Any) -> None:
    values = {field.name: getattr(known, field.name) for field in dataclasses.fields(known)}
    later = dataclasses.make_dataclass("Later", [*values, ("more", int, 0)])
    name = wire_name(type(known)) or ""
    stand_in = name[:-1] + "~"  # one process has one class of a name
    sent = dumps(register_message(later, name=stand_in)(**values, more=1))
    assert loads(sent.replace(stand_in.encode(), name.encode())) == known
