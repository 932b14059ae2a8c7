from __future__ import annotations

import logging
from types import SimpleNamespace
from typing import Any

from holon_actors.distributed.consensus.events import Feed
from holon_actors.distributed.consensus.member.identity import Rejections


def test_of_a_name_without_end_only_the_beginning_is_kept() -> None:
    member_state: Any = SimpleNamespace(refused=0, feed=Feed())
    refusals = Rejections(
        member_state, logging.LoggerAdapter(logging.getLogger("test")), lambda: 0.0
    )
    watch = member_state.feed.watch(10)
    for end in "abc":
        refusals.add("x" * 100_000 + end, "no reason")
    assert len(watch._unread) == 1  # they are one sender now
    assert member_state.refused == 3
