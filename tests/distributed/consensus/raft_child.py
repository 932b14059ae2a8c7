"""Starts a Raft group in a folder: `raft_child.py FOLDER COMMANDS [MISSING ...]`.

The modules named by MISSING cannot be imported. Proposes so many commands to a sum, takes a
snapshot, and prints the state, or the error and whether the folder changed.
"""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

folder, commands, *missing = sys.argv[1:]
sys.modules.update(dict.fromkeys(missing))

from holon_actors.distributed.consensus import RaftGroup, StateMachine  # noqa: E402
from holon_actors.errors import MissingExtra  # noqa: E402


class Words(StateMachine):
    """Keeps all words, which compress well."""

    def __init__(self) -> None:
        self.words: list[str] = []

    def apply(self, command: str) -> int:
        """Add a word."""
        self.words.append(command)
        return len(self.words)

    def query(self, request: None) -> list[str]:
        """Return all words."""
        return self.words

    def snapshot(self) -> list[str]:
        """Return the state."""
        return self.words

    def restore(self, state: list[str]) -> None:
        """Replace the state."""
        self.words = state


def contents() -> dict[str, bytes]:
    """Return what is in the folder."""
    return {path.name: path.read_bytes() for path in Path(folder).glob("[ls]*-*")}


async def main() -> None:
    """Start the group and use it."""
    before = contents()
    try:
        async with RaftGroup("a", {"a": "inproc://raft-child"}, Words(), folder) as group:
            for _ in range(int(commands)):
                await group.propose("word" * 100, timeout=30)
            words = await group.read(timeout=30)
            await group.snapshot(timeout=30)
            said = f"{len(words)} {len(set(words))}"
    except MissingExtra as error:
        said = f"{error} | {'unchanged' if contents() == before else 'changed'}"
    sys.stdout.write(said)


asyncio.run(main())
