"""Lets a flow call Dask's `secede`, `rejoin` and `worker_client`, which takes private names.

To *secede* is to give up a slot in the worker's thread pool, before waiting for other tasks. Dask
finds the task and the pool in thread-local state. A flow runs in other threads than its task, so
that it can have timeouts and parallel branches. Those threads get a copy of the task's state, and a
stand-in for the pool that asks the task's thread to secede.

`tests/private_names/test_dask.py` checks the names.
"""

from collections.abc import Callable
from threading import Event, Lock, Thread, current_thread
from typing import NoReturn

from distributed import threadpoolexecutor, utils

from holon_actors.util.private_names import missing_private_name


def setup_like_this_thread(on_secede: Callable[[], None]) -> Callable[[], None]:
    """Return a function that makes another thread count as that of the calling task."""
    task_state = getattr(utils, "thread_state", None)
    pool_state = getattr(threadpoolexecutor, "thread_state", None)
    if task_state is None or pool_state is None:
        return lambda: None  # Flows that do not secede still work.
    attributes = dict(vars(task_state))

    def set_up_thread() -> None:
        vars(task_state).update(attributes)
        pool_state.executor = _PoolStandIn(on_secede)

    return set_up_thread


class _PoolStandIn:
    """The parts of Dask's thread pool that `secede` and `rejoin` use, for the current thread."""

    def __init__(self, on_secede: Callable[[], None]) -> None:
        self._on_secede = on_secede
        self._threads = {current_thread()}
        self._rejoin_lock = Lock()
        self._rejoin_list: list[tuple[Thread, Event]] = []

    def _adjust_thread_count(self) -> None:
        """Finish a call of `secede`, which has removed the thread from `_threads`."""
        self._threads.add(current_thread())  # The next item of the batch may secede too.
        self._on_secede()

    def submit(self, _function: object) -> None:
        """Let a call of `rejoin` return. The rest of the batch runs without a slot."""
        _, has_rejoined = self._rejoin_list.pop()
        has_rejoined.set()

    def __getattr__(self, name: str) -> NoReturn:
        raise missing_private_name(
            "distributed", "ThreadPoolExecutor._threads", "secede() in a flow"
        )
