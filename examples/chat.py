"""A chat room on an actor, behind aiohttp's WebSockets. One of its members does not read."""

import asyncio
import math
from collections.abc import AsyncIterator
from contextlib import aclosing, suppress
from typing import Any

from aiohttp import ClientSession, WSMsgType, web

from holon_actors import Actor, ActorRef, ActorStopped, ActorSystem, handler


class Room(Actor, shutdown=1):
    def __init__(self) -> None:
        self.members: dict[asyncio.Queue[str], str] = {}

    @handler(concurrent=100_000)
    async def follow(self, name: str) -> AsyncIterator[str]:
        unread: asyncio.Queue[str] = asyncio.Queue(maxsize=100)
        self.members[unread] = name
        try:
            self.say(f"{name} has joined")
            while unread in self.members:
                yield await unread.get()
        finally:
            if self.members.pop(unread, None) is not None:
                self.say(f"{name} has left")

    @handler
    def say(self, line: str) -> None:
        dropped = [self.members.pop(unread) for unread in list(self.members) if unread.full()]
        for unread in self.members:
            unread.put_nowait(line)
        for name in dropped:
            self.say(f"{name} does not read, and was dropped")


async def send_lines(room: ActorRef[Any], name: str, socket: web.WebSocketResponse) -> None:
    with suppress(ActorStopped, ConnectionError):
        async with aclosing(room.stream(Room.follow(name), timeout=math.inf)) as lines:
            async for line in lines:
                await socket.send_str(line)
    await socket.close()


def create_app(room: ActorRef[Any]) -> web.Application:
    async def chat(request: web.Request) -> web.WebSocketResponse:
        name = request.match_info["name"]
        socket = web.WebSocketResponse(heartbeat=30)
        await socket.prepare(request)
        async with asyncio.TaskGroup() as tasks:
            sending = tasks.create_task(send_lines(room, name, socket))
            async for frame in socket:
                if frame.type is WSMsgType.TEXT:
                    await room.ask(Room.say(f"{name}: {frame.data}"))
            sending.cancel()
        return socket

    app = web.Application()
    app.router.add_get("/chat/{name}", chat)
    return app


async def play_members(url: str) -> None:
    """Print what Ada reads while Bob and Carol come and go."""
    async with ClientSession(url) as session, session.ws_connect("/chat/ada") as ada:
        print(await ada.receive_str())
        async with session.ws_connect("/chat/bob") as bob:
            print(await ada.receive_str())
            await bob.send_str("tea?")
            print(await ada.receive_str())
        print(await ada.receive_str())

        async with session.ws_connect("/chat/carol"):
            print(await ada.receive_str())
            line = "ada: "
            while line.startswith("ada: "):  # Long lines soon fill the buffers of Carol's socket.
                await ada.send_str("la" * 30_000)
                line = await ada.receive_str()
            print(line)


async def main() -> None:
    async with ActorSystem("chat") as system:
        runner = web.AppRunner(create_app(system.spawn(Room)))
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        try:
            await play_members(f"http://127.0.0.1:{runner.addresses[0][1]}")
        finally:
            await runner.cleanup()


if __name__ == "__main__":
    asyncio.run(main())
