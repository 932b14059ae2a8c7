"""One process of `test_jobs_across_versions.py`. Both releases run it: `STEP STORE`."""

import asyncio
import json
import sys
from dataclasses import dataclass, field

from holon_actors import DurableEngine, StoredActor, flow, flows, handler
from holon_actors.durable import JobUpdate
from holon_actors.persistence.connection import connect
from holon_actors.storage.addresses import store_at
from holon_actors.stored.queries import entity_queries


@flow(durable=True)
async def approve() -> str:
    return await flows.wait_for_event("go", str)


@dataclass
class Log:
    results: list[str] = field(default_factory=list)
    tick_count: int = 0


class Office(StoredActor[Log]):
    @handler
    def begin(self) -> None:
        self.submit(approve, id="job", key=self.key, then=Office.hear)
        self.remind("tick", Office.tick(), cron="* * * * * *")

    @handler
    def hear(self, update: JobUpdate) -> None:
        self.state.results.append(update.result)

    @handler
    def tick(self) -> None:
        self.state.tick_count += 1


async def wait_until(is_reached) -> None:
    async with asyncio.timeout(50):
        while not await is_reached():  # noqa: ASYNC110  # Only the store can tell.
            await asyncio.sleep(0.1)


async def run(step: str, address: str) -> None:
    connection = connect(store_at(address))

    async def read_state():
        """This does not load the key, so the host has to find its reminder by itself."""
        return (await entity_queries.describe_entity(connection, "Office", "ada")).state

    async def has_ticked(count):
        return (await read_state())["tick_count"] >= before["tick_count"] + count

    async def has_heard():
        return (await read_state())["results"]

    before = await read_state()
    async with DurableEngine(address, [approve], entities=[Office]) as engine:
        if step == "begin":
            await engine.ref(Office, "ada").ask(Office.begin(), timeout=50)
        else:
            if step == "roll back":
                await engine.send_event("job", "go", "yes")
                await wait_until(has_heard)
            await wait_until(lambda: has_ticked(2))
    sys.stdout.write(json.dumps(await read_state()))


def main() -> None:
    asyncio.run(run(*sys.argv[1:]))
