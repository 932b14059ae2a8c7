"""Streams and cancellable methods beside a node of the last release, which may have neither."""

import asyncio

import pytest

from holon_actors import ActorSystem, LinkDown
from tests.actors.remote.librarian import Librarian, Poet

pytestmark = pytest.mark.system


async def test_streams_and_callers_that_leave_work_with_the_last_release(previous_release):
    process = await asyncio.create_subprocess_exec(
        *previous_release.command("tests.actors.remote.librarian"),
        env=previous_release.environment,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    try:
        async with ActorSystem("app", bind="tcp://127.0.0.1:0", ask_timeout=60) as system:
            lost_links = []
            system.events.subscribe(LinkDown, lost_links.append)
            librarian = system.ref((await process.stdout.readline()).decode().strip())

            titles = [title async for title in librarian.stream(Librarian.list_titles())]
            assert titles == ["Emma", "Ulysses"]

            process.stdin.write(f"{system.spawn(Poet).address}\n".encode())
            assert b"read it with stream(...)" in await process.stdout.readline()

            waiting = asyncio.create_task(librarian.ask(Librarian.wait_for_release()))
            await librarian.ask(Librarian.wait_for_waiter())
            waiting.cancel()
            await asyncio.wait([waiting])
            await librarian.ask(Librarian.release())
            assert await librarian.ask(Librarian.list_titles()) == titles
            assert not lost_links
    finally:
        process.stdin.close()
        await process.communicate()
    assert process.returncode == 0
