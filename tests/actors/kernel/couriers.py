"""Actors with the options of `@handler`, which report to the probe of a `Scene`.

This module imports little, as each process of an actor loads it.
"""

import asyncio
import os
import signal

from holon_actors import Actor, ActorRef, NotInHandler, handler, remotable


@remotable
class Clerk(Actor, raises=PermissionError, shutdown=1000):
    """Delivers one parcel at a time. One whose name starts with "slow" waits at that gate."""

    def __init__(self, probe):
        self.probe = probe
        self.begun = []

    @handler(raises=KeyError)
    async def deliver(self, parcel: str) -> str:
        self.begun.append(parcel)
        try:
            if parcel.startswith("slow"):
                await self.ask(self.probe, ("wait", parcel), float("inf"))
        finally:
            self.probe.tell(f"ended {parcel}")
        if "unknown" in parcel:
            raise KeyError(parcel)
        if "bug" in parcel:
            raise ZeroDivisionError(parcel)
        if "last" in parcel:
            self.stop()
        if "crash" in parcel:
            os._exit(1)
        return parcel

    @handler
    def list_begun(self) -> list[str]:
        return list(self.begun)

    @handler
    def open_safe(self) -> None:
        raise PermissionError

    def stopped(self):
        self.probe.tell("last hook")


@remotable
class Courier(Clerk):
    """Delivers two parcels at a time."""

    @handler(concurrent=2)
    async def deliver(self, parcel: str) -> str:
        return await super().deliver(parcel)

    @handler(concurrent=1, raises=NotInHandler)
    async def misuse(self, verb: str, arguments: list[str]) -> None:
        getattr(self, verb)(*arguments)

    @handler(concurrent=3)
    async def report_after(self, gate: str) -> None:
        await self.ask(self.probe, ("wait", gate), float("inf"))
        await asyncio.gather(self.ask(self.probe, 0))
        self.probe.tell(0)

    @handler(concurrent=1)
    async def give_up(self) -> None:
        asyncio.current_task().cancel()
        await asyncio.Event().wait()


@remotable
class Depot(Actor):
    """Owns a pool of two clerks."""

    def __init__(self, probe, routing="round-robin"):
        self.probe = probe
        self.clerks = self.spawn_pool(Clerk, probe, size=2, routing=routing, name="clerks")

    @handler
    def pass_on(self, parcel: str) -> None:
        self.clerks.tell(Clerk.deliver(parcel))

    @handler
    def get_pool(self) -> ActorRef:
        return self.clerks

    @handler
    def collapse(self) -> None:
        raise ZeroDivisionError

    def stopped(self):
        self.probe.tell("the depot has stopped")


class SignalledClerk(Clerk):
    """Can stop between two messages when its process gets SIGUSR1."""

    @handler(concurrent=1)
    async def stop_on_signal(self) -> None:
        signalled = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, signalled.set)
        await signalled.wait()
        self.stop()

    @handler
    def get_pid(self) -> int:
        return os.getpid()
