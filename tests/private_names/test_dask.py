"""Dask's `secede` and `rejoin` still use the private names that Holon stands in for."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
from importlib.util import find_spec

import pytest

pytestmark = [
    pytest.mark.services("backends"),
    pytest.mark.skipif(
        find_spec("distributed") is None and os.environ.get("HOLON_REQUIRE_SERVICES") != "1",
        reason="Dask is not installed",
    ),
]


def test_another_thread_can_secede_and_rejoin_for_a_task() -> None:
    from distributed.threadpoolexecutor import rejoin, secede
    from distributed.utils import set_thread_state, thread_state

    from holon_actors.distributed.backends.dask_private import setup_like_this_thread

    seceded = []
    with set_thread_state(key="score-1"):
        set_up_thread = setup_like_this_thread(lambda: seceded.append(thread_state.key))
    with ThreadPoolExecutor(1) as thread:
        for step in (set_up_thread, secede, secede, rejoin):
            thread.submit(step).result()
    assert seceded == ["score-1", "score-1"]
