"""The rows of the table as real commands, which stop at SIGTERM. Their peers run in the test."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from typing import Any
from urllib.parse import urlsplit
from uuid import uuid4

from redis.asyncio import Redis

from holon_actors import (
    ActorSystem,
    Child,
    Coordinator,
    CoordinatorClient,
    HttpClient,
    Remote,
    Supervisor,
    Worker,
)
from holon_actors.durable import DurableEngine
from holon_actors.integrations.grpc import GrpcClient
from holon_actors.mesh import Router, StaticDiscovery
from tests.conformance.stops import served, served_stream
from tests.conformance.stops.scenarios import LEFT, Deployment, run_job
from tests.conformance.stops.served import Clerk, work
from tests.deploy.probing import killed_at_exit
from tests.distributed.processes import Started
from tests.integrations.broker_link import BrokerLink, KafkaLink
from tests.integrations.kafka.conftest import Topics
from tests.support.waiting import until

CALL_S = 120  # No call reaches this timeout.
HEARTBEAT_S = 30  # A busy machine must not take a link down.
HEARTBEAT = f"--heartbeat={HEARTBEAT_S}s"
TARGET = served.__name__
LOOPBACK = "tcp://127.0.0.1:0"


class Command(Deployment):
    """The server is a process. After its stop, `exit_code` and `log` show how it ended."""

    service: str | None = None  # as for `pytest.mark.services`
    result_size = 16_000_000  # The kernel would send a small result after the server has exited.

    def __init__(self, drain_s: float, get_fixture: Callable[[str], Any]) -> None:
        journal = get_fixture("tmp_path") / "journal"
        journal.touch()
        super().__init__(drain_s, str(journal))
        self.get_fixture = get_fixture

    async def start_command(self, *arguments: str) -> dict[str, Any]:
        """Start the server, and return what it has announced."""
        timeout = f"--drain-timeout={self.drain_s}s"
        started = await asyncio.to_thread(Started, *arguments, timeout)
        self.command = self._stack.enter_context(killed_at_exit(started))
        return started.said

    async def open_link(self, address: str, kind: type[BrokerLink] = BrokerLink) -> str:
        """Put the link in front of an address, and return the address to use instead."""
        port = urlsplit(address if "//" in address else f"//{address}").port
        self.link = await self.enter(kind(port))
        return address.replace(f"127.0.0.1:{port}", self.link.address)

    def slow_down_link(self, bytes_per_s):
        self.link.bytes_per_s = bytes_per_s
        self.link.request_bytes = 0
        self.link.response_bytes = 0

    async def wait_for_transfer(self, size):
        await until(lambda: max(self.link.request_bytes, self.link.response_bytes) > size / 20)

    def cut_link(self):
        self.link.is_up.clear()

    async def stop_server(self):
        self.exit_code, self.log = await asyncio.to_thread(self.command.end)
        if not self.link.is_up.is_set():
            await self.link.close()  # Otherwise a caller over HTTP would wait for its timeout.


class Http(Command):
    target = TARGET
    options: tuple[str, ...] = ()

    async def start(self):
        announced = await self.start_command("serve", self.target, "--http=0", *self.options)
        self.client = await self.enter(HttpClient(await self.open_link(announced["http"])))

    async def call(self, order):
        return await self.client.call("/work", order, timeout=CALL_S, again=False)


class HttpProcesses(Http):
    options = ("--processes=2",)


class HttpStream(Http):
    target = served_stream.__name__

    async def call(self, order):
        return (await super().call(order)).decode()


class Grpc(Command):
    async def start(self):
        announced = await self.start_command("serve", TARGET, "--grpc=0")
        self.client = await self.enter(GrpcClient(await self.open_link(announced["grpc"])))

    async def call(self, order):
        return await self.client.call("work", order, timeout=CALL_S)


class Mesh(Command):
    async def start(self):
        announced = await self.start_command("node", TARGET, "--name=shop", "--port=0", HEARTBEAT)
        nodes = [await self.open_link(announced["address"])]
        router = Router(discovery=StaticDiscovery(nodes), timeout=CALL_S, heartbeat=HEARTBEAT_S)
        self.router = await self.enter(router)

    async def call(self, order):
        return await self.router.call("work", order)


class ClusterWorker(Command):
    async def start(self):
        address = (await self.enter(Coordinator(bind=LOOPBACK, heartbeat=HEARTBEAT_S))).endpoint
        join = f"--join={await self.open_link(address)}"
        await self.start_command("worker", TARGET, join, HEARTBEAT)
        self.client = await self.enter(CoordinatorClient(address, heartbeat=HEARTBEAT_S))

    async def call(self, order):
        return await self.client.execute(work, order)


class ClusterCoordinator(Command):
    async def start(self):
        announced = await self.start_command("coordinator", f"--bind={LOOPBACK}", HEARTBEAT)
        address = announced["address"]
        worker = await self.enter(Worker(flows=[work], join=address, heartbeat=HEARTBEAT_S))
        self._stack.push_async_callback(worker.drain, 0)  # Its task may never finish.
        client = CoordinatorClient(await self.open_link(address), heartbeat=HEARTBEAT_S)
        self.client = await self.enter(client)
        self.address = address

    async def stop_server(self):
        await super().stop_server()
        # The client waits for a restart before it gives a job up.
        await self.enter(Coordinator(bind=self.address, heartbeat=HEARTBEAT_S))

    async def call(self, order):
        return await self.client.execute(work, order)


class Host(Command):
    async def start(self):
        home = ActorSystem("home", bind=LOOPBACK, ask_timeout=CALL_S, heartbeat=HEARTBEAT_S)
        await self.enter(home)
        seed = await self.open_link(f"tcp://{home.endpoint}")
        await self.start_command("node", TARGET, f"--join={seed}", HEARTBEAT)
        home.spawn(Supervisor, [Child(Clerk, name="clerk", dispatcher=Remote())], name="shop")
        await until(lambda: home.lookup("/user/shop/clerk"))
        self.clerk = home.lookup("/user/shop/clerk")

    async def call(self, order):
        return await self.clerk.ask(order)


class Consumer(Command):
    """A call adds a message, and returns its result once the message is acknowledged."""

    result_size = Deployment.result_size

    async def call(self, order):
        count = await self.add_message(json.dumps(order).encode())
        while not self.has_stopped.is_set():
            if await self.count_acknowledged() == count:
                break
            await asyncio.sleep(0.1)
        results = await self.read_results()
        assert len(results) == await self.count_acknowledged()
        return json.loads(results[-1]) if len(results) == count else LEFT

    async def add_message(self, content: bytes) -> int:
        """Add a message, and return how many there are."""
        raise NotImplementedError

    async def count_acknowledged(self) -> int:
        raise NotImplementedError

    async def read_results(self) -> list[bytes]:
        raise NotImplementedError


class AtLeastOnce(Consumer):
    service = "kafka"
    options: tuple[str, ...] = ()

    async def start(self):
        self.topics = Topics(self.get_fixture("bootstrap"))
        self.topic = await self.topics.new(1)
        self.output = await self.topics.new(1)
        self.message_count = 0
        address = await self.open_link(self.topics.bootstrap, KafkaLink)
        place = f"--topic={self.topic}", f"--group={self.topic}", f"--output={self.output}"
        await self.start_command("consume", TARGET, f"--kafka={address}", *place, *self.options)

    async def add_message(self, content):
        await self.topics.fill(self.topic, content)
        self.message_count += 1
        return self.message_count

    async def count_acknowledged(self):
        return await self.topics.committed(self.topic, self.topic)

    async def read_results(self):
        return [record.value for record in await self.topics.read(self.output)]


class ExactlyOnce(AtLeastOnce):
    options = ("--exactly-once",)


class RedisStream(Consumer):
    service = "redis"

    async def start(self):
        url = self.get_fixture("redis_url")
        self.redis = await self.enter(Redis.from_url(url))
        self.stream = f"orders-{uuid4().hex}"
        self.output = f"{self.stream}.out"
        await self.redis.xgroup_create(self.stream, "shop", mkstream=True)
        place = f"--stream={self.stream}", "--group=shop", f"--output={self.output}"
        await self.start_command("consume", TARGET, f"--redis={await self.open_link(url)}", *place)

    async def add_message(self, content):
        await self.redis.xadd(self.stream, {"data": content})
        return await self.redis.xlen(self.stream)

    async def count_acknowledged(self):
        (group,) = await self.redis.xinfo_groups(self.stream)
        delivered = await self.redis.xrange(self.stream, max=group["last-delivered-id"])
        return len(delivered) - group["pending"]

    async def read_results(self):
        return [fields[b"data"] for _, fields in await self.redis.xrange(self.output)]


class DurableWorker(Command):
    service = "postgres"
    result_size = Deployment.result_size

    async def start(self):
        url = self.get_fixture("postgres_url")
        await self.start_command("worker", TARGET, f"--store={await self.open_link(url)}")
        self.client = await self.enter(DurableEngine(url))

    async def call(self, order):
        return await run_job(self.client, order, self.has_stopped)


ROWS = {
    "http": Http,
    "http-processes": HttpProcesses,
    "http-stream": HttpStream,
    "grpc": Grpc,
    "mesh": Mesh,
    "worker": ClusterWorker,
    "coordinator": ClusterCoordinator,
    "host": Host,
    "at-least-once": AtLeastOnce,
    "exactly-once": ExactlyOnce,
    "redis": RedisStream,
    "durable": DurableWorker,
}
