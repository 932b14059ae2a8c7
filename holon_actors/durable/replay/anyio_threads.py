"""Handles a call of `anyio.to_thread.run_sync` in the code of a job.

anyio starts threads of its own, and not through the loop's `run_in_executor`. But each such call
begins with a yield to the loop. The job's loop notices the call there, before a thread starts.

A job's code runs again in every replay, on an event loop that allows no threads (see `job_loop`).
Within `inline_executor`, a function that is meant for a thread runs in place instead.

This module reads anyio's frames, and is frozen. It stays because anyio has no hook for its threads.
"""

import sys
from collections import deque
from types import SimpleNamespace
from typing import Any

from holon_actors.util.loops.asyncio_private import suspended_frames


def starts_anyio_thread(coroutine: Any) -> bool:
    """Return whether a suspended coroutine is within `anyio.to_thread.run_sync`."""
    to_thread = sys.modules.get("anyio.to_thread")
    if to_thread is None:
        return False
    code = getattr(getattr(to_thread, "run_sync", None), "__code__", None)
    return any(frame.f_code is code for frame in suspended_frames(coroutine))


def replace_anyio_threads() -> bool:
    """Make anyio use the executor of the running loop. Return False from anyio 4.17 on.

    This is Holon's only use of anyio's private names. It keeps programs working that call
    `anyio.to_thread` within `inline_executor`, and no other job gets here.
    """
    backend: Any = sys.modules.get("anyio._backends._asyncio")
    if not hasattr(backend, "_threadpool_idle_workers"):
        return False

    def run_in_place(work_item: tuple[Any, ...]) -> None:
        context, function, arguments, future, *_ = work_item
        idle_workers.append(worker)
        finished = future.get_loop().run_in_executor(None, context.run, function, *arguments)
        future.set_result(finished.result())

    # anyio takes an idle worker before it starts a thread, and puts the work into its queue.
    worker = SimpleNamespace(queue=SimpleNamespace(put_nowait=run_in_place))
    idle_workers = deque([worker])
    backend._threadpool_idle_workers.set(idle_workers)
    backend._threadpool_workers.set(set())
    return True
