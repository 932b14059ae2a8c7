"""The flow and the actor that the servers of the table run."""

import asyncio
from dataclasses import asdict, dataclass
from pathlib import Path

from holon_actors import Actor, flow, remotable

# A simulation has no files, so its journal is this list.
IN_MEMORY = "memory"
runs_in_memory: list[str] = []


@dataclass(frozen=True)
class Order:
    """The input of `work`. With its defaults, the flow returns at once and leaves no trace."""

    journal: str = ""  # `IN_MEMORY`, or a file that gets one line for each run
    seconds: float = 0.0
    result_size: int = 1
    padding: str = ""

    def to_input(self) -> dict:
        return asdict(self)

    def count_runs(self) -> int:
        if self.journal == IN_MEMORY:
            return len(runs_in_memory)
        return len(Path(self.journal).read_text().splitlines())


def _record_run(journal: str) -> None:
    if journal == IN_MEMORY:
        runs_in_memory.append("run")
    elif journal:
        with Path(journal).open("a") as file:
            file.write("run\n")


@flow(idempotent=False)
async def work(journal: str, seconds: float, result_size: int, padding: str) -> str:
    _record_run(journal)
    await asyncio.sleep(seconds)
    return "x" * result_size


@remotable
class Clerk(Actor):
    async def receive(self, order, sender):
        _record_run(order["journal"])
        await asyncio.sleep(order["seconds"])
        return "x" * order["result_size"]
