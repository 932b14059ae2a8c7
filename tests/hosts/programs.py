"""The programs of `test_real_networks.py`: `python -m tests.hosts.programs NAME ARGUMENT...`.

Each runs in a network namespace. A server prints a line when it is up, and runs until it is killed.
"""

# ruff: noqa: T201

import asyncio
import os
import resource
import socket
import subprocess
import sys
import threading
from collections.abc import AsyncIterator
from pathlib import Path

from dnslib import AAAA, QTYPE, RR, A, DNSRecord

from holon_actors import Actor, ActorSystem, Coordinator, NodeUnreachable, Worker, flow
from holon_actors.distributed import SchedulingSettings
from holon_actors.distributed.consensus import RaftGroup, RaftSettings
from holon_actors.distributed.reports import DescribeWorkers
from holon_actors.mesh import MeshNode, Router, StaticDiscovery
from tests.distributed.consensus.kit import Registers

PATIENT = {"insecure": True, "attach": False, "heartbeat": 30}
PIECE = 100_000


class Sizes(Actor):
    total = 0

    def receive(self, data, sender):
        self.total += len(data)
        return None if data else self.total


@flow
async def pieces(count: int) -> AsyncIterator[bytes]:
    for _ in range(count):
        yield os.urandom(PIECE)


@flow
async def echo_line(prompt: str) -> str:
    print(prompt)
    return await asyncio.to_thread(input)


def limit_open_files(count):
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (count, max(count, hard_limit)))


async def serve_forever():
    print("up")
    await asyncio.Event().wait()


async def archive(endpoint, files="1024"):
    limit_open_files(int(files))
    system = ActorSystem("archive", bind=f"tcp://{endpoint}", **PATIENT)
    system.spawn(Sizes, name="sizes")
    async with MeshNode("archive", flows=[pieces], system=system):
        await serve_forever()


async def transfer(endpoint, way, size):
    count = int(size) // PIECE
    async with ActorSystem("shop", **PATIENT) as system:
        if way == "stream":
            discovery = StaticDiscovery([f"tcp://{endpoint}"])
            async with Router(discovery=discovery, system=system, timeout=200) as router:
                print(sum([len(piece) async for piece in router.stream("pieces", count)]))
            return
        sizes = system.ref(f"holon://archive@{endpoint}/user/sizes")
        for length in [PIECE] * count if way == "send" else [int(size)]:
            await sizes.send(os.urandom(length))
        print(await sizes.ask(b"", timeout=200))


async def dial_many(count, files):
    """Open links to many addresses of one node. Print how many work, and why no more do."""
    limit_open_files(int(files))
    system = ActorSystem("router", **PATIENT)
    refs = []
    reason = ""
    try:
        for number in range(int(count)):
            ref = system.ref(
                f"holon://archive@127.1.{number // 200}.{number % 200 + 1}:7400/user/sizes"
            )
            await ref.ask(b"", timeout=30)
            refs.append(ref)
    except NodeUnreachable as error:
        reason = error.reason
    await asyncio.gather(*(ref.ask(b"", timeout=30) for ref in refs))
    print(len(refs), reason)
    await system.shutdown()


def start_name_server(directory, records):
    """Become the name server of this process. A name without records gets no answer."""
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(("127.0.0.1", 53))
    settings = Path(directory, "resolv.conf")
    settings.write_text("nameserver 127.0.0.1\noptions timeout:30 attempts:5\n")
    # `ip netns exec` has given this process mounts of its own.
    subprocess.run(["mount", "--bind", settings, "/etc/resolv.conf"], check=True)

    def answer():
        while True:
            data, client = server.recvfrom(512)
            query = DNSRecord.parse(data)
            addresses = records.get(str(query.q.qname))
            if addresses is None:
                continue
            reply = query.reply()
            for address in addresses:
                if type(address).__name__ == QTYPE[query.q.qtype]:
                    reply.add_answer(RR(query.q.qname, query.q.qtype, rdata=address))
            server.sendto(reply.pack(), client)

    threading.Thread(target=answer, daemon=True).start()


async def names(directory):
    """Print whom some names lead to, while the look-up of another takes minutes."""
    records = {"six.test.": [AAAA("::1")], "both.test.": [AAAA("::1"), A("127.0.0.1")]}
    start_name_server(directory, records)
    async with (
        ActorSystem("four", bind="tcp://127.0.0.1:7400", **PATIENT),
        ActorSystem("six", bind="tcp://[::1]:7400", **PATIENT),
        ActorSystem("fallback", bind="tcp://[::1]:7401", **PATIENT),
        ActorSystem("shop", **PATIENT) as shop,
    ):
        hanging = asyncio.create_task(shop.connect("tcp://silent.test:7400", 300))
        peers = [await shop.connect(f"tcp://{name}.test:7400", 30) for name in ("six", "both")]
        records.clear()
        peers.append(await shop.connect("tcp://both.test:7401", 30))
        print(*(peer.name for peer in peers))
        hanging.cancel()


def members_at(endpoints):
    return {name: f"tcp://{endpoint}" for name, endpoint in zip("abc", endpoints, strict=True)}


async def member(name, directory, *endpoints):
    """Print the member's term for each line of input."""
    members = members_at(endpoints)
    system = ActorSystem(name, bind=members[name], **PATIENT)
    settings = RaftSettings(tick_s=0.3)
    async with RaftGroup(
        name, members, Registers(), Path(directory, name), system=system, settings=settings
    ) as group:
        await group.read("applied", timeout=60)
        while await asyncio.to_thread(input, f"{group.status().term}\n"):
            pass


async def propose(size, *endpoints):
    async with (
        ActorSystem("client", **PATIENT) as system,
        RaftGroup.client(members_at(endpoints), system=system) as client,
    ):
        await client.propose(["put", "large", os.urandom(int(size))], timeout=100)
        print(await client.read("applied", timeout=100))


async def worker(endpoint):
    async with Worker(flows=[echo_line], join=[f"tcp://{endpoint}"], insecure=True):
        await asyncio.Event().wait()


async def coordinator(endpoint):
    """Run one job. Print when its worker is lost, and then its result."""
    settings = SchedulingSettings(poison_threshold=1)
    async with Coordinator(bind=f"tcp://{endpoint}", insecure=True, settings=settings) as cluster:
        job = await cluster.submit(echo_line, "started")
        actor = cluster.system.lookup("/user/coordinator")
        for has_worker in (True, False):
            while bool(await actor.ask(DescribeWorkers())) != has_worker:  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        print("lost")
        print(await job)


if __name__ == "__main__":
    asyncio.run(globals()[sys.argv[1]](*sys.argv[2:]))
