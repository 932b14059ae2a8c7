"""Threads for the slow work of a disk, and futures whose waiters may be cancelled.

A *job* is the future of one function that runs in such a thread.
"""

import asyncio
import os
import sys
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress

from holon_actors.util.loops.asyncio_private import quiet_shield, retrieve_exception

# At this niceness a thread gets about a tenth of a CPU for which other threads compete.
_NICE = 10


def background_thread(name: str) -> ThreadPoolExecutor:
    """Return a pool of one thread with low priority, for work that nothing should wait behind."""
    return ThreadPoolExecutor(1, thread_name_prefix=name, initializer=_lower_priority)


def _lower_priority() -> None:
    # On other systems the niceness would apply to the whole process.
    if sys.platform == "linux":
        # The call may be forbidden, and the work is correct without it.
        with suppress(OSError):
            os.nice(_NICE)  # added to the niceness that the process already has


def run_in_thread[T](threads: ThreadPoolExecutor, work: Callable[[], T]) -> asyncio.Future[T]:
    """Start `work` in a thread, and return the future of its result.

    The future of `run_in_executor` may already be done when it is returned.
    This future never is. So the jobs of one thread complete in order, and the callbacks of a job
    run before its caller continues.
    """
    loop = asyncio.get_running_loop()
    job: asyncio.Future[T] = loop.create_future()

    def finished(done: Future[T]) -> None:
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(_copy_outcome, done, job)

    threads.submit(work).add_done_callback(finished)
    return job


def _copy_outcome[T](done: Future[T], job: asyncio.Future[T]) -> None:
    error = done.exception()
    if error is None:
        job.set_result(done.result())
    elif type(error) is StopIteration:  # A future would reject this class.
        job.set_exception(RuntimeError(repr(error)))
    else:
        job.set_exception(error)


def end_of[T](job: asyncio.Future[T]) -> asyncio.Future[T]:
    """Return a future with the result of `job`. Cancelling the future does not cancel the job, and
    an error that no caller retrieves is not reported by asyncio.
    """
    ended = quiet_shield(job)
    ended.add_done_callback(retrieve_exception)
    return ended
