"""Each green thread sees only its own event loop."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.system

# A signal handler runs in any thread, and that of Celery's cold shutdown kills those of the tasks.
KILL_FROM_A_LOOP = """
import eventlet

eventlet.monkey_patch()

import asyncio
import threading

import greenlet

from holon_actors.util.loops.asyncio_private import running_loop
from holon_actors.util.loops.green_threads import new_event_loop


def wait():
    try:
        threading.Event().wait()
    finally:
        print("killed thread:", running_loop())


async def kill(thread):
    task = asyncio.current_task()
    thread.kill()
    print("own task:", asyncio.current_task() is task)
    print("child greenlet:", greenlet.greenlet(asyncio.current_task).switch() is task)


thread = eventlet.spawn(wait)
eventlet.sleep(0)
eventlet.spawn(new_event_loop().run_until_complete, kill(thread)).wait()
"""


def test_an_event_loop_goes_on_after_it_has_killed_a_thread_of_eventlet():
    command = [sys.executable, "-c", KILL_FROM_A_LOOP]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=55)
    expected = ["killed thread: None", "own task: True", "child greenlet: True"]
    assert ran.stdout.splitlines() == expected, ran.stderr
