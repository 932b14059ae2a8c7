"""The kernel's counter of processes killed for want of memory."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from holon_actors.actors.process.actor_process import OomKills


def test_only_kills_after_the_creation_of_the_counter_count(tmp_path: Path) -> None:
    counters = tmp_path / "vmstat"
    counters.write_text("nr_free_pages 9\noom_kill 3\n")
    kills = OomKills(counters)
    assert not kills.happened()
    counters.write_text("nr_free_pages 7\noom_kill 4\n")
    assert kills.happened()
    assert not OomKills(counters).happened()


@pytest.mark.parametrize("text", [None, "", "nr_free_pages 9\n", "oom_kill many\n"])
def test_without_the_kernels_counter_no_kill_has_happened(tmp_path: Path, text: str | None) -> None:
    counters = tmp_path / "vmstat"
    if text is not None:
        counters.write_text(text)
    kills = OomKills(counters)
    counters.write_text("oom_kill 4\n")
    assert not kills.happened()


@pytest.mark.skipif(sys.platform != "linux", reason="a counter of the Linux kernel")
def test_the_counter_of_this_machine_can_be_read() -> None:
    assert OomKills().happened() is False
