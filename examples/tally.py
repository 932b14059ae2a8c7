"""A counter that is replicated across three processes. See `docs/raft.md`."""

import asyncio
import logging
import sys

from holon_actors.distributed.consensus import RaftGroup, StateMachine

MEMBERS = {
    "a": "tcp://127.0.0.1:7501",
    "b": "tcp://127.0.0.1:7502",
    "c": "tcp://127.0.0.1:7503",
}


class Tally(StateMachine):
    def __init__(self):
        self.total = 0

    def apply(self, command):  # every member applies the same commands in the same order
        self.total += command["add"]
        return self.total

    def query(self, request):  # a read changes nothing
        return self.total

    def snapshot(self):  # the whole state, as one value
        return self.total

    def restore(self, state):
        self.total = state


async def be_member(name):
    async with RaftGroup(name, MEMBERS, Tally(), data_dir=f"tally-data/{name}") as group:
        await group.serve_forever()


async def be_client():
    async with RaftGroup.client(MEMBERS) as group:
        print(await group.propose({"add": 2}, timeout=20.0))
        print(await group.read(None, timeout=20.0))


if __name__ == "__main__":
    logging.basicConfig(level=logging.ERROR)  # members that are still to start are no news
    asyncio.run(be_member(sys.argv[1]) if len(sys.argv) > 1 else be_client())
