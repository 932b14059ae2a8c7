"""The usage of the process is that which others see."""

from __future__ import annotations

from pathlib import Path

import psutil
import pytest

from holon_actors.actors.admin import _actor_watch as _process_usage
from holon_actors.actors.admin._actor_watch import process_usage


@pytest.mark.parametrize("statm", ["/proc/self/statm", "/nowhere"])
def test_memory_and_processor_time_are_those_of_the_process(
    statm: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_process_usage, "_STATM", Path(statm))
    before = psutil.Process().cpu_times()
    usage = process_usage()
    after = psutil.Process().cpu_times()
    tick_s = 0.02  # the two are not read from the same clock
    assert before.user + before.system - tick_s <= usage["cpu_s"]
    assert usage["cpu_s"] <= after.user + after.system + tick_s
    assert usage["memory_bytes"] == pytest.approx(psutil.Process().memory_info().rss, rel=0.1)
