"""Corrects two faults of aiokafka that would stop a partition for good. Neither has a setting, so
the corrections hold for all clients of the process.

Only this module uses private names of aiokafka. `tests/private_names/test_aiokafka.py` checks them.
"""

from __future__ import annotations

import logging
from functools import cache
from typing import Any

__all__ = ["INVALID_RECORD", "correct_aiokafka"]

INVALID_RECORD = 87  # Kafka's error code for a record that a topic does not accept

_logger = logging.getLogger("holon_actors")


@cache
def correct_aiokafka() -> None:
    """Apply the corrections, once."""
    _name_invalid_record()
    _skip_empty_control_batches()


def _name_invalid_record() -> None:
    """aiokafka reports it as `UnknownError`, like the faults of a broker that pass."""
    from aiokafka import errors  # noqa: PLC0415  # an extra, which is there

    class InvalidRecordError(errors.UnknownError):  # type: ignore[misc]
        errno = INVALID_RECORD
        message = "INVALID_RECORD"

    errors.kafka_errors.setdefault(INVALID_RECORD, InvalidRecordError)


def _skip_empty_control_batches() -> None:
    """Compaction removes the marker of a transaction, and may leave its batch. Kafka's own client
    skips that. aiokafka raises, and drops the records that the same poll has taken.
    """
    from aiokafka.consumer.fetcher import PartitionRecords  # noqa: PLC0415  # an extra
    from aiokafka.errors import KafkaError  # noqa: PLC0415  # as above

    original = getattr(PartitionRecords, "_contains_abort_marker", None)
    if original is None:
        _logger.warning(
            "this version of aiokafka has no PartitionRecords._contains_abort_marker, so Holon"
            " cannot correct it: a consumer may stop at a compacted transaction; upgrade Holon, or"
            " install an earlier aiokafka"
        )
        return

    def contains_abort_marker(records: Any, batch: Any) -> bool:
        try:
            return bool(original(records, batch))
        except KafkaError as error:
            if "did not contain any records" not in str(error):
                raise
            return False

    PartitionRecords._contains_abort_marker = contains_abort_marker
