"""Runs the coordinators and workers that the soak test kills. A node makes a file when it is up."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path

from holon_actors import flow
from holon_actors.distributed import Consensus, Coordinator, SchedulingSettings, Worker
from tests.support.forked_nodes import main

__all__ = ["COORDINATORS", "HEARTBEAT_S", "WORKERS", "addresses", "square", "total"]

COORDINATORS = ["c1", "c2", "c3"]
WORKERS = ["w1", "w2", "w3", "w4"]
HEARTBEAT_S = 0.5


@flow
def square(x: int) -> int:
    return x * x


@flow
def total(data: list[int]) -> int:
    return sum(data)


def addresses(folder: Path) -> list[str]:
    return [f"ipc://{folder / name}.sock" for name in COORDINATORS]


def made(name: str, folder: Path) -> Coordinator | Worker:
    members = addresses(folder)
    if name in WORKERS:
        return Worker(
            join=members,
            flows=[square, total],
            max_concurrency=2,
            name=name,
            heartbeat=HEARTBEAT_S,
        )
    return Coordinator(
        bind=members[COORDINATORS.index(name)],
        consensus=Consensus(members=members, data_dir=folder / name),
        settings=SchedulingSettings(poison_threshold=1_000),  # no task is to blame here
        heartbeat=HEARTBEAT_S,
    )


async def live(name: str, folder: str) -> None:
    leaving = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, leaving.set)
    async with made(name, Path(folder)):
        (Path(folder) / f"{name}.up").touch()
        await leaving.wait()


if __name__ == "__main__":
    main(live)
