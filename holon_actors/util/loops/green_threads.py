"""Lets event loops and stores work under gevent's monkey patching, where a thread is a greenlet.

Holon's threads are then greenlets too, so that all waiting goes through gevent. They differ from
threads in three ways: they share asyncio's running loop, a call of C code stops them all, and they
continue in a forked process.

`gunicorn --preload` patches after the imports. So write `queue.SimpleQueue()`: an imported name
would stay the class that blocks all greenlets.

Under eventlet, only the running loops are kept apart.
"""

import asyncio
import os
import selectors
import sys
import threading
from collections.abc import Callable
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from holon_actors.util.loops.asyncio_private import (
    enter_task,
    leave_task,
    running_loop,
    set_running_loop,
)

_traced_hubs: WeakSet[Any] = WeakSet()


def threads_are_green() -> bool:
    """Return whether gevent has replaced threads with greenlets."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def _has_eventlet_threads() -> bool:
    patcher = sys.modules.get("eventlet.patcher")
    return patcher is not None and bool(patcher.is_monkey_patched("thread"))


def would_block(loop: asyncio.AbstractEventLoop) -> bool:
    """Return whether a wait of this thread is sure to stop `loop`. A greenlet may see the running
    loop of another one, which goes on during the wait.
    """
    return running_loop() is loop and not (threads_are_green() or _has_eventlet_threads())


def call_in_native_thread[T](function: Callable[[], T]) -> T:
    """Call a function that waits in C code, while other greenlets run."""
    if not threads_are_green():
        return function()

    def outcome() -> tuple[Any, Exception | None]:
        try:
            return function(), None
        except Exception as error:  # noqa: BLE001 - the pool would print it
            return None, error

    pid = os.getpid()
    result: T
    result, error = sys.modules["gevent"].get_hub().threadpool.apply(outcome)
    halt_if_forked(pid)
    if error is not None:
        raise error
    return result


def halt_if_forked(pid: int) -> None:
    """Never return in a fork of the process `pid`, whose sockets and jobs stay its own."""
    if os.getpid() != pid:
        threading.Event().wait()


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Return an event loop for a new thread, which no other thread sees as running."""
    if _has_eventlet_threads():
        _keep_running_loops_apart(sys.modules["eventlet.hubs"].get_hub().greenlet)
    if not threads_are_green():
        return asyncio.new_event_loop()
    _keep_running_loops_apart(sys.modules["gevent"].get_hub())
    pid = os.getpid()

    class Selector(selectors.DefaultSelector):  # gevent's, by now
        def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
            ready = super().select(timeout)
            if os.getpid() != pid:
                self.close()  # otherwise the parent's sockets would keep waking this process
                halt_if_forked(pid)
            return ready

    return asyncio.SelectorEventLoop(Selector())


def _keep_running_loops_apart(hub: Any) -> None:
    """Hide a greenlet's running loop and task while it waits. Otherwise no second loop could run,
    and Django would reject the queries of all other greenlets.

    Only a switch to another thread counts, as SQLAlchemy's greenlets need their parent's loop. It
    need not pass the hub: eventlet switches straight to a thread that it kills.
    """
    greenlet = sys.modules["greenlet"]
    if hub in _traced_hubs:
        return
    _traced_hubs.add(hub)
    hidden: WeakKeyDictionary[Any, tuple[asyncio.AbstractEventLoop, Any, Any]] = WeakKeyDictionary()

    def find_thread(member: Any) -> Any:
        while member is not hub and member.parent not in (None, hub):
            member = member.parent
        return member

    def on_switch(event: str, greenlets: tuple[Any, Any]) -> None:
        origin, target = greenlets
        loop = running_loop()
        if loop is not None and find_thread(origin) is not find_thread(target):
            task = asyncio.current_task(loop)
            hidden[origin] = loop, task, sys.get_asyncgen_hooks()
            if task is not None:
                leave_task(loop, task)
            set_running_loop(None)
            sys.set_asyncgen_hooks(None, None)
        if target in hidden:
            loop, task, hooks = hidden.pop(target)
            set_running_loop(loop)
            if task is not None:
                enter_task(loop, task)
            sys.set_asyncgen_hooks(*hooks)
        if earlier is not None:
            earlier(event, greenlets)

    earlier = greenlet.settrace(on_switch)
