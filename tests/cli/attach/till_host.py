"""The file for `holon node` that makes a host of stored actors, in 0.13.0 and later."""

import asyncio
from dataclasses import dataclass
from pathlib import Path

from holon_actors import StoredActor, handler


@dataclass
class Takings:
    cents: int = 0


class Till(StoredActor[Takings]):
    @handler
    def add(self, cents: int) -> int:
        self.state.cents += cents
        return self.state.cents

    @handler
    async def add_or_hang(self, cents: int, marker: str) -> int:
        """Hang at the first attempt, which creates the file `marker`."""
        self.state.cents += cents
        if create_if_missing(Path(marker)):
            await asyncio.Event().wait()
        return self.state.cents


def create_if_missing(file):
    is_missing = not file.exists()
    file.touch()
    return is_missing


def setup(system):
    system.cluster.host(Till)


def list_host_arguments(name):
    """Return the command line that starts such a host."""
    return ["node", __file__, f"--setup={__file__}:setup", "--port=0", f"--name={name}"]
