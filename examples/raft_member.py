"""One of three members of a replicated key-value store. Start each in its own terminal:

python examples/raft_member.py a

A member that you add later starts with no data, and needs its own address:

python examples/raft_member.py d --new-at tcp://127.0.0.1:7504
"""

import asyncio
import signal
import sys
from contextlib import suppress

from holon_actors.distributed.consensus import RaftGroup
from holon_actors.distributed.consensus.machines import KeyValue

MEMBERS = {
    "a": "tcp://127.0.0.1:7501",
    "b": "tcp://127.0.0.1:7502",
    "c": "tcp://127.0.0.1:7503",
}


async def serve(name: str, members: dict[str, str], join: bool) -> None:
    """Take part until the process is told to end, or the member is out of service."""
    directory = f"raft-data/{name}"
    serving = asyncio.current_task()
    assert serving is not None
    # A leader that leaves hands over first; one that is killed is missed for half a second.
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, serving.cancel)
    async with RaftGroup(name, members, KeyValue(), data_dir=directory, join=join) as group:
        await group.serve_forever()


def main() -> None:
    """Run the member that is named on the command line."""
    match sys.argv[1:]:
        case [name] if name in MEMBERS:
            member = serve(name, MEMBERS, join=False)
        case [name, "--new-at" | "--join", address]:
            member = serve(name, {name: address}, join=True)
        case _:
            sys.exit(f"which member is it? {', '.join(MEMBERS)}, or NAME --new-at ADDRESS")
    with suppress(KeyboardInterrupt, asyncio.CancelledError):
        asyncio.run(member)


if __name__ == "__main__":
    main()
