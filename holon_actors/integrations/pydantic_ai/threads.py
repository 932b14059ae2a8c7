"""Keeps the threads of pydantic-ai out of a job's own code, but not out of its steps.

A *job* is one run of a durable function. Its own code has to be repeatable, and runs on a special
event loop. Everything else happens in *steps*, whose results the job stores.

pydantic-ai calls sync functions in a thread, and a job pauses if its code waits for one. So during
a run, pydantic-ai gets a placeholder as its executor. It then calls `loop.run_in_executor`, which
the job's loop carries out in place. A step inherits the context of the job's code, and so has to
put the previous executor back: a sync tool would otherwise lose the executor that the user chose.
"""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from contextvars import Context, ContextVar, copy_context

from pydantic_ai import Agent

from holon_actors import flows

# It never starts a thread, as the loop of a job ignores the executor that it is given.
_PLACEHOLDER = ThreadPoolExecutor()

# The context variables from before the agent's run, which have the user's executor.
_context_before_run: ContextVar[Context] = ContextVar("holon_context_before_run")


@contextmanager
def without_threads() -> Iterator[None]:
    """Run the sync instruction functions and validators of an agent in place."""
    # A run within another one keeps the outer context, which does not have the placeholder yet.
    with (
        _context_before_run.set(_context_before_run.get(copy_context())),
        flows.inline_executor(),
        Agent.using_thread_executor(_PLACEHOLDER),
    ):
        yield


def restore_threads() -> None:
    """Give the running step the executor that it would have without a job."""
    # pydantic-ai can set its executor but not unset it, so its variable is found by the value.
    for variable, value in copy_context().items():
        if value is _PLACEHOLDER:
            variable.set(_context_before_run.get().get(variable))
