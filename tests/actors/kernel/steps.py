"""An actor that runs the steps that a test gives it, with any dispatcher.

A step is a tuple: the name of a method, and its arguments. Each process imports this module, so it
does not import pytest.
"""

from __future__ import annotations

import asyncio
import ctypes
import inspect
import math
import os
from collections.abc import Awaitable, Sequence
from contextlib import suppress
from contextvars import ContextVar
from typing import Any

from holon_actors import (
    Actor,
    ActorRef,
    ActorStopped,
    ChildFailed,
    DeadLetter,
    ReceiveTimeout,
    Terminated,
    message,
)

Step = tuple[Any, ...]

USER: ContextVar[str] = ContextVar("user", default="nobody")


@message
class Do:
    """Run these steps. The reply is the result of the last one."""

    steps: Sequence[Step]


def do(*steps: Step) -> Do:
    return Do(steps)


FAIL = do(("fail",))
PING = do(("echo", "pong"))
WHO = do(("who",))


def _has_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


class Stepper(Actor):
    """Reports its hooks and messages to `probe`. `hooks` has further steps for each hook."""

    def __init__(self, probe: ActorRef[Any], **hooks: Sequence[Step]) -> None:
        self.probe = probe
        self.hooks = hooks
        self.label = self.ref.path.rpartition("/")[2]
        self.is_open = False
        self.note("built")
        self.run(hooks.get("constructor", ()))

    def started(self) -> Any:
        return self.run([*self.hooks.get("started", ()), ("note", "started")])

    def stopped(self) -> Any:
        return self.run([*self.hooks.get("stopped", ()), ("note", "stopped")])

    def restarting(self, error: BaseException, message: Any) -> Any:
        self.failed_message = message
        return self.run([*self.hooks.get("restarting", ()), ("note", "restarting")])

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> Any:
        match message:
            case Do(steps=steps):
                return self.run(steps)
            case Terminated(ref=ref) | ChildFailed(ref=ref):
                self.note(f"got {type(message).__name__} of {ref.path.rpartition('/')[2]}")
            case ReceiveTimeout():
                return self.run(self.hooks["idle"])
            case DeadLetter(message=lost):
                self.note(f"got dead letter {lost}")
            case _:
                self.note(f"got {message}")
        return None

    def run(self, steps: Sequence[Step]) -> Any:
        """Run steps as sync code, until one of them returns an awaitable."""
        result = None
        for index, (name, *args) in enumerate(steps):
            result = getattr(self, name)(*args)
            if inspect.isawaitable(result):
                return self._run_after(result, steps[index + 1 :])
        return result

    async def _run_after(self, awaitable: Awaitable[Any], steps: Sequence[Step]) -> Any:
        result = await awaitable
        if steps:
            result = self.run(steps)
        return await result if inspect.isawaitable(result) else result

    # --- reports ---

    def note(self, text: str) -> None:
        self.probe.tell(f"{self.label} {text}")

    def note_failed_message(self) -> None:
        self.note(f"failed at {self.failed_message}")

    def echo(self, value: Any) -> Any:
        return value

    def who(self) -> str:
        return self.label

    # --- failures ---

    def fail(self) -> None:
        raise ValueError("as told")

    def fail_if(self, is_wanted: bool) -> None:
        if is_wanted:
            self.fail()

    def fail_while_broken(self) -> Any:
        """Fail if the test has marked this actor as broken."""
        is_broken = self.request(self.probe, ("is broken", self.label))
        if not inspect.isawaitable(is_broken):
            return self.fail_if(is_broken)

        async def check() -> None:
            self.fail_if(await is_broken)

        return check()

    def crash(self) -> None:
        os._exit(1)

    # --- waits ---

    def request(self, ref: ActorRef[Any] | str, message: Any) -> Any:
        """Ask an actor or a path: in a thread by blocking it, elsewhere with an awaitable."""
        target = self.system.lookup(ref) if isinstance(ref, str) else ref
        assert target is not None
        ask = self.ask if _has_event_loop() else self.ask_blocking
        return ask(target, message, math.inf)

    def wait(self, gate: str) -> Any:
        """Wait until the test opens a gate."""
        return self.request(self.probe, ("wait", gate))

    async def yield_once(self) -> None:
        await asyncio.sleep(0)

    async def become_async(self) -> None:
        """Make the remaining steps part of a coroutine, without waiting for anything."""

    async def wait_despite_cancellation(self, gate: str) -> None:
        while True:
            try:
                await self.wait(gate)
            except asyncio.CancelledError:
                self.note("ignored a cancellation")
            else:
                return

    def hold_the_gil(self) -> None:
        self.note("holds the GIL")
        ctypes.PyDLL(None).pause()

    async def feed_parent(self, *messages: Any) -> None:
        # In a process the error may come before the request to stop, and would restart the child.
        with suppress(ActorStopped):
            for each in messages:
                self.note(f"sends {each}")
                await self.parent.send(each)

    # --- what an instance owns ---

    def set_timer(self, delay_s: float, message: Any, every: float | None = None) -> None:
        self.schedule(delay_s, message, every)

    def pipe(self, gate: str, result: Any) -> None:
        async def work() -> Any:
            await self.wait(gate)
            self.note("has a result")
            return result

        self.pipe_to_self(work())

    def add_child(self, name: str, dispatcher: str = "loop") -> ActorRef[Any]:
        child = self.spawn(Patient, self.probe, name=name, dispatcher=dispatcher)
        self.watch(child)
        return child

    def subscribe_self(self) -> None:
        self.system.events.subscribe(DeadLetter, self.ref)

    def subscribe_function(self) -> None:
        self.system.events.subscribe(DeadLetter, lambda event: self.receive(event, None))

    def defer(self) -> None:
        self.deferred = self.defer_reply()

    def reply_later(self, value: Any) -> None:
        self.deferred.send(value)

    def stash_unless_open(self) -> str:
        if not self.is_open:
            self.stash()
        return "served"

    def open(self) -> None:
        self.is_open = True
        self.unstash_all()

    def become_mute(self) -> None:
        self.become(lambda message, sender: self.run([("fail_if", message == FAIL)]))

    # --- context variables ---

    def set_user(self, name: str) -> None:
        USER.set(name)

    def user(self) -> str:
        return USER.get()

    def note_user(self, where: str) -> None:
        self.note(f"{where} sees {USER.get()}")

    # --- pools ---

    def add_pool(self, size: int) -> ActorRef[Any]:
        self.pool = self.system.spawn_pool(Stepper, self.probe, size=size)
        return self.pool

    def resize_pool(self, size: int) -> Any:
        return self.pool.resize(size)

    def pool_size(self) -> int:
        return self.pool.size


class Patient(Stepper, shutdown=1000):
    """Has a shutdown time that expires only when the test moves the clock."""


class Unlimited(Patient, shutdown=math.inf):
    """Has no shutdown time."""
