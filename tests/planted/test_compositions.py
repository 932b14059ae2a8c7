"""The random compositions find a bug in each of their rules."""

import pytest

from holon_actors.flows.calling import stopping
from holon_actors.flows.combinators import failure, piping, streams, timing
from holon_actors.flows.injection import closing
from holon_actors.flows.read_once import readers
from tests.flows.compositions import check


def finds(message):
    with pytest.raises(AssertionError, match=message):
        list(map(check, range(3_000)))


def test_an_iterator_that_two_readers_share_is_found(monkeypatch):
    monkeypatch.setattr(readers, "source_of", lambda *_, **__: None)
    finds("wrong result")


def test_a_retry_that_ends_before_the_first_item_is_found(monkeypatch):
    monkeypatch.setattr(streams, "_with_first", lambda made: made)
    finds("was not recovered from")


def test_a_timeout_that_ignores_the_iteration_is_found(monkeypatch):
    monkeypatch.setattr(timing.TimeoutBody, "_limited", lambda body, made, used_s: made)
    finds("the fault was lost")


def test_an_attempt_after_a_failed_rollback_is_found(monkeypatch):
    monkeypatch.setattr(failure, "raise_if_replaced", lambda error, before: None)
    monkeypatch.setattr(stopping.DirectCall, "_is_cancelled", lambda call, task: False)
    finds("started after the stop")


def test_a_sync_stage_after_a_timeout_is_found(monkeypatch):
    applies = stopping.Stop.applies
    monkeypatch.setattr(stopping.Stop, "applies", lambda stop: not stop.thread and applies(stop))
    finds("started after the stop")


def test_a_cleanup_that_is_cut_off_is_found(monkeypatch):
    monkeypatch.setattr(closing.Cleanup, "hold_back", lambda cleanup: False)
    finds("cleanup .* did not finish")


def test_a_generator_that_is_left_open_is_found(monkeypatch):
    monkeypatch.setattr(piping, "may_hold_resources", lambda pipe: False)
    finds("did not finish")
