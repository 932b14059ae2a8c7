"""What an actor's process inherits from the process of its creator.

In Thespian, a creator starts its child's process. Here the main process starts all of them, and
each begins with the environment, directory and import path of the main process. A creator therefore
sends along what it has changed since, including the changes that it has inherited itself.
"""

import sys
from multiprocessing import current_process
from typing import Any, NamedTuple

from holon_actors.interprocess.processes import adopt_surroundings, surroundings


class Inheritance(NamedTuple):
    """The settings of a creator's process. Both dictionaries are results of `surroundings`."""

    original: dict[str, Any]  # as the process got them from the main process
    current: dict[str, Any]
    argv: list[str]
    authkey: bytes  # the key with which `multiprocessing` connects to a `Manager`

    @classmethod
    def of_this_process(cls, original: dict[str, Any] | None = None) -> Inheritance:
        """Return what a child inherits now. The main process has no `original`."""
        current = surroundings()
        return cls(original or current, current, list(sys.argv), bytes(current_process().authkey))

    def adopt(self) -> None:
        """Make the creator's changes in this process."""
        sys.argv[:] = self.argv
        current_process().authkey = self.authkey
        original = self.original
        current = self.current
        merged = surroundings()
        if current["folder"] != original["folder"]:
            merged["folder"] = current["folder"]
        if current["path"] != original["path"]:
            known_entries = {*original["path"], *current["path"]}
            new_entries = [entry for entry in merged["path"] if entry not in known_entries]
            merged["path"] = current["path"] + new_entries
        merged["environ"].update(current["environ"].items() - original["environ"].items())
        for name in original["environ"].keys() - current["environ"].keys():
            merged["environ"].pop(name, None)
        adopt_surroundings(merged)
