"""`holon dashboard` follows a program through its restart, and the keys through a host's crash."""

import asyncio
import json
import subprocess
import sys
from contextlib import ExitStack

import aiohttp
import pytest

from holon_actors.actors.admin import GetIdentity
from holon_actors.cli.attach.errors import NodeNotReached
from holon_actors.cli.attach.following import followed
from holon_actors.cli.attach.targets import Access
from tests.cli.attach.test_dashboard import started
from tests.cli.attach.test_stored_hosts import start, store
from tests.stored.hosting.test_roster_processes import LOOPBACK
from tests.support.waiting import until

__all__ = ["start", "store"]

pytestmark = pytest.mark.system

SERVER = """
import asyncio, sys
from holon_actors import ActorSystem

async def main():
    async with ActorSystem("engine", attach=True):
        print("ready", flush=True)
        await asyncio.to_thread(sys.stdin.read)

asyncio.run(main())
"""


async def test_a_restarted_program_is_followed_and_no_other_with_its_name(runtime_dir):
    def serve(argument):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        process = stack.enter_context(
            subprocess.Popen([sys.executable, "-c", SERVER, argument], **pipes)
        )
        stack.callback(process.kill)
        process.stdout.readline()
        return process

    with ExitStack() as stack:
        first, _twin = serve("shop"), serve("shop")
        async with followed(str(first.pid), Access(), checks=True) as system:
            serve("blog")
            first.kill()
            await until(lambda: "it has ended" in (system.why_unreachable or ""))
            with pytest.raises(NodeNotReached) as raised:
                await system.ask(GetIdentity())
            assert str(raised.value) == f"engine (pid {first.pid}): it has ended"
            successor = serve("shop")
            await until(lambda: system.why_unreachable is None)
            assert (await system.ask(GetIdentity())).pid == successor.pid


async def test_another_host_answers_for_the_keys_once_the_attached_one_is_killed(
    start, start_holon
):
    first = await asyncio.to_thread(start, "first", LOOPBACK)
    await asyncio.to_thread(start, "second", LOOPBACK)
    _, line = await asyncio.to_thread(started, start_holon, "first", "--json")

    async def wait_for_hosts(names):
        while True:
            async with session.get(f"{json.loads(line)['address']}/api/facts") as response:
                entries = ((await response.json()).get("keyed") or {}).get("names", [])
            if [host["node"] for entry in entries for host in entry["hosts"]] == names:
                return
            await asyncio.sleep(0.2)

    async with asyncio.timeout(60), aiohttp.ClientSession() as session:
        await wait_for_hosts(["first", "second"])
        first.kill()
        await wait_for_hosts(["second"])
