"""Stages and resources for tests that reach worker processes, which import this module."""

from __future__ import annotations

import asyncio
import os
import threading
import time
from pathlib import Path

from holon_actors import flow, resource


def place():
    """Return where the calling code runs: its process id, and "loop" or "thread"."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return os.getpid(), "thread"
    is_main = threading.current_thread() is threading.main_thread()
    return os.getpid(), "loop" if is_main else "thread"


def visit(isolation="auto", **options):
    """Return a stage that adds its place to a list of places."""
    return flow(lambda places: [*places, place()], name="visit", isolation=isolation, **options)


def visit_async(isolation="auto"):
    async def visit(places):
        return [*places, place()]

    return flow(visit, isolation=isolation)


def names_of(places):
    """Return "loop", "thread" or "process" for each place."""
    return [where if pid == os.getpid() else "process" for pid, where in places]


def wait_for(condition):
    """Block until a condition holds that another thread or process brings about."""
    ends = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < ends
        time.sleep(0.002)


def meet(directory, count):
    """Block until `count` calls have arrived, which they do only if they run concurrently."""
    Path(directory, f"{os.getpid()}-{threading.get_ident()}").touch()
    wait_for(lambda: len(os.listdir(directory)) >= count)  # noqa: PTH208


def journaled(journal, name="model", scope="engine"):
    """Return a resource that appends "open PID" and "close PID" to a file. Its value is the PID."""

    def write(event):
        with Path(journal).open("a") as file:
            print(event, os.getpid(), file=file)

    def generator():
        write("open")
        try:
            yield os.getpid()
        finally:
            write("close")

    generator.__name__ = name
    return resource(generator, scope=scope)


def pids_in(journal, event):
    """Return the processes that have written an event, sorted."""
    lines = Path(journal).read_text().splitlines() if Path(journal).exists() else []
    return sorted(int(line.split()[1]) for line in lines if line.startswith(event))
