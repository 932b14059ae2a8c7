"""A node that starts an actor for each upload. It prints the address of its `Desk` as JSON."""

from __future__ import annotations

import asyncio
import json
import logging
from typing import Any

from holon_actors import Actor, ActorRef, ActorSystem, Directive, OneForOne


class Session(Actor):
    """Keeps an upload, replies with its size, and then stops or fails."""

    def __init__(self, upload: bytes) -> None:
        self.upload = upload

    def receive(self, should_fail: bool, sender: Any) -> int:
        if should_fail:
            raise ValueError("the upload is corrupt")
        self.ref.stop()
        return len(self.upload)


class Desk(Actor):
    """Replies to an upload with a new `Session`."""

    def receive(self, upload: bytes, sender: Any) -> ActorRef[Any]:
        return self.system.spawn(Session, upload)


async def main() -> None:
    logging.disable()
    stop = OneForOne(decide=lambda _: Directive.STOP)
    async with ActorSystem(bind="tcp://127.0.0.1:0", heartbeat=30, supervision=stop) as system:
        print(json.dumps({"address": str(system.spawn(Desk).address)}), flush=True)  # noqa: T201
        await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main())
