"""The groups of a cluster over real sockets: in the blocking API, in the process of an actor, and
beside a node of the previous release.
"""

import asyncio
import logging
import subprocess
import sys

import pytest

from holon_actors import Actor, ActorSystem, GroupJoined, blocking
from tests.support.waiting import until

pytestmark = pytest.mark.system

NODE = {"bind": "tcp://127.0.0.1:0", "attach": False, "heartbeat": 30}


class Printer(Actor):
    def started(self):
        self.joined = []
        self.system.cluster.groups.join("printers", self.ref)
        self.system.cluster.groups.subscribe("printers", self.ref)

    def receive(self, message, sender):
        groups = self.system.cluster.groups
        if isinstance(message, GroupJoined):
            self.joined.append(message.ref)
        elif message == "leave":
            groups.unsubscribe("printers", self.ref)
            groups.leave("printers", self.ref)
        return groups.names(), groups.members("printers"), self.joined, self.system.groups.names()


async def test_an_actor_in_a_process_uses_the_groups_of_the_cluster():
    async with ActorSystem("one", **NODE) as one, ActorSystem("two", **NODE) as two:
        await two.cluster.join(f"tcp://{one.endpoint}", 30)
        printer = one.spawn(Printer, dispatcher="process")
        await until(lambda: two.cluster.groups.members("printers") == [printer])
        (found,) = two.cluster.groups.members("printers")
        await found.ask("look", timeout=30)  # its notification is in the mailbox by now
        assert await found.ask("look", timeout=30) == (["printers"], [printer], [printer], [])
        found.tell("leave")
        await until(lambda: two.cluster.groups.names() == [])


def test_the_blocking_api_has_the_groups_of_the_cluster():
    with blocking.ActorSystem("one", **NODE) as one, blocking.ActorSystem("two", **NODE) as two:
        two.cluster.join(f"tcp://{one.endpoint}", 30)
        printer = one.spawn(Printer)
        asyncio.run(until(lambda: two.cluster.groups.members("printers") == [printer.ref]))
        one.cluster.groups.leave("printers", printer.ref)
        asyncio.run(until(lambda: two.cluster.groups.names() == []))


async def stay_a_member(seed):
    async with ActorSystem("old", **NODE) as system:
        await system.cluster.join(seed, 30)
        await asyncio.to_thread(sys.stdin.readline)
        states = {member.state for member in system.cluster.members}
        sys.stdout.write(f"{' '.join(states)} {system.statistics().dead_letters}\n")


def main():
    logging.basicConfig(level=logging.WARNING, stream=sys.stdout)
    asyncio.run(stay_a_member(sys.argv[1]))


async def test_a_node_of_the_previous_release_stays_a_member_and_logs_nothing(previous_release):
    async with ActorSystem("one", **NODE) as one:
        first = one.spawn(Printer)
        command = previous_release.command(__name__, f"tcp://{one.endpoint}")
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        old = await asyncio.create_subprocess_exec(
            *command, env=previous_release.environment, **pipes
        )
        try:
            await until(lambda: len(one.cluster.members) == 2)
            second = one.spawn(Printer)
            assert (await second.ask("look"))[1] == [first, second]
            (member,) = [each for each in one.cluster.members if each.name == "old"]
            assert member.version == previous_release.version
            await one.connect(member.address, 30)
        finally:
            output, _ = await old.communicate(b"\n")
    assert output == b"alive 0\n"
