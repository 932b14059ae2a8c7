"""Lets a test observe the calls of its own code, without those of the garbage collector."""

import gc
import sys
from contextlib import contextmanager


@contextmanager
def without_collections():
    """Turn automatic garbage collection off during the block.

    A collection starts at any moment, and runs the finalizers of what earlier tests have left.
    """
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


@contextmanager
def profiling(on_event):
    """Pass this thread's calls and returns to `on_event`, as `sys.setprofile` does.

    The events include a fixed number for entering and leaving the block.
    """
    earlier_profiler = sys.getprofile()
    with without_collections():
        try:
            sys.setprofile(on_event)
            yield
        finally:
            sys.setprofile(earlier_profiler)
