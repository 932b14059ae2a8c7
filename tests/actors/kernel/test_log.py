"""The log records of the kernel, limited in number."""

from __future__ import annotations

import logging

import pytest

from holon_actors.actors.kernel.inspection.log import KernelLog


def test_records_left_out_are_counted_per_kind_and_reported(
    caplog: pytest.LogCaptureFixture,
) -> None:
    now = 0.0
    log = KernelLog("bank", lambda: now)
    with caplog.at_level(logging.WARNING, "holon_actors"):
        for _ in range(13):
            log.stuck("/user/a", "Deposit", 2.0, "a.py:1")
        assert len(caplog.records) == 10
        now = 1.0
        log.stuck("/user/a", "Deposit", 3.0, "a.py:1")
    assert caplog.messages[10] == "bank: 3 more stuck handlers were not logged individually"
    assert "for 3.0 s" in caplog.messages[11]


def test_records_left_out_last_are_reported_on_close(caplog: pytest.LogCaptureFixture) -> None:
    log = KernelLog("bank", lambda: 7.0)
    with caplog.at_level(logging.INFO, "holon_actors"):
        for _ in range(12):
            log.stuck("/user/a", "Deposit", 2.0, "a.py:1")
        log.close()
    assert caplog.messages[10:] == ["bank: 2 more stuck handlers were not logged individually"]
