"""The private method of aiokafka that Holon corrects still exists, and still has the fault."""

from __future__ import annotations

import inspect
from importlib.metadata import version

import pytest
from aiokafka import AIOKafkaConsumer, errors
from aiokafka.consumer.fetcher import PartitionRecords
from aiokafka.consumer.group_coordinator import GroupCoordinator

from holon_actors.integrations.kafka.clients import INVALID_RECORD, correct_aiokafka


def test_an_empty_control_batch_is_no_abort_marker() -> None:
    correct_aiokafka()
    assert PartitionRecords._contains_abort_marker(None, iter(())) is False


def test_aiokafka_still_calls_the_corrected_method() -> None:
    assert "self._contains_abort_marker(" in inspect.getsource(PartitionRecords)


def test_a_consumer_still_has_a_coordinator_that_can_rejoin() -> None:
    assert "self._coordinator = GroupCoordinator(" in inspect.getsource(AIOKafkaConsumer)
    assert list(inspect.signature(GroupCoordinator.request_rejoin).parameters) == ["self"]


def test_an_invalid_record_has_an_error_class() -> None:
    correct_aiokafka()
    assert errors.for_code(INVALID_RECORD).errno == INVALID_RECORD


def test_a_version_without_the_method_causes_a_warning(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.delattr(PartitionRecords, "_contains_abort_marker")
    correct_aiokafka.__wrapped__()
    assert [record.levelname for record in caplog.records] == ["WARNING"]
    assert "compacted" in caplog.text
    assert f"aiokafka {version('aiokafka')}" in caplog.text
