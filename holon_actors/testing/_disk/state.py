"""The content of a simulated disk: the files as programs see them, the durable files, and the
changes between the two.

Pure code. Changes are numbered in their order on the whole disk. A sync makes the changes of a
file, or of the names, durable up to a number. A crash applies some of the other changes, in their
order, and discards the rest.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TypeAlias


@dataclass
class Write:
    """Bytes written to a file."""

    number: int
    offset: int
    data: bytes

    def apply(self, content: bytearray) -> None:
        if self.offset > len(content):
            content.extend(bytes(self.offset - len(content)))
        content[self.offset : self.offset + len(self.data)] = self.data


@dataclass
class Truncate:
    """A new size of a file."""

    number: int
    size: int

    def apply(self, content: bytearray) -> None:
        if self.size < len(content):
            del content[self.size :]
        else:
            content.extend(bytes(self.size - len(content)))


Change: TypeAlias = Write | Truncate


@dataclass(slots=True, eq=False, repr=False)
class Inode:
    """A file, independent of its names."""

    serial: int  # counts the files in the order of their creation
    content: bytearray = field(default_factory=bytearray)  # what programs read
    durable: bytearray = field(default_factory=bytearray)  # what is sure to survive a crash
    pending: list[Change] = field(default_factory=list)  # the changes that are not synced
    poisoned: bool = False  # True after a failed sync

    def change(self, change: Change) -> None:
        change.apply(self.content)
        self.pending.append(change)

    def flip(self, offset: int, bit: int) -> None:
        """Flip a bit, in the durable content too."""
        for content in (self.content, self.durable):
            if offset < len(content):
                content[offset] ^= 1 << bit

    def settle(self, number: int) -> None:
        """Make the changes up to `number` durable."""
        done = [change for change in self.pending if change.number <= number]
        for change in done:
            change.apply(self.durable)
        del self.pending[: len(done)]


@dataclass
class Rename:
    """A change of names: `old` is removed, `new` is added. Either may be None."""

    number: int
    old: str | None
    new: str | None
    inode: Inode

    def apply(self, names: dict[str, Inode]) -> None:
        if self.old is not None and names.get(self.old) is self.inode:
            del names[self.old]
        if self.new is not None:
            names[self.new] = self.inode


class DiskState:
    """Files and names, in their current and their durable state."""

    def __init__(self) -> None:
        self.names: dict[str, Inode] = {}
        self.durable_names: dict[str, Inode] = {}
        self.pending_names: list[Rename] = []
        self.number = 0  # the number of the last change
        self._serial = 0

    def create(self, name: str) -> Inode:
        self._serial += 1
        inode = Inode(self._serial)
        self.rename(None, name, inode)
        return inode

    def rename(self, old: str | None, new: str | None, inode: Inode) -> None:
        change = Rename(self.next_number(), old, new, inode)
        change.apply(self.names)
        self.pending_names.append(change)

    def next_number(self) -> int:
        self.number += 1
        return self.number

    def settle_names(self, number: int) -> None:
        """Make the changes of names up to `number` durable."""
        done = [renaming for renaming in self.pending_names if renaming.number <= number]
        for renaming in done:
            renaming.apply(self.durable_names)
        del self.pending_names[: len(done)]

    @property
    def used(self) -> int:
        """The size of all named files, in bytes."""
        return sum(len(inode.content) for inode in self.names.values())

    def inodes(self) -> list[Inode]:
        """Return all files that may exist after a crash, oldest first."""
        inodes = {*self.durable_names.values(), *self.names.values()}
        inodes.update(renaming.inode for renaming in self.pending_names)
        return sorted(inodes, key=lambda inode: inode.serial)

    def unsynced(self) -> list[tuple[Inode, Change]]:
        """Return the file changes that are not durable, oldest first."""
        by_number = {}
        for inode in self.inodes():
            for change in inode.pending:
                by_number[change.number] = inode, change
        return [by_number[number] for number in sorted(by_number)]

    def crash(
        self, keep: Callable[[Change], Change | None], keep_name: Callable[[Rename], bool]
    ) -> int:
        """Apply the surviving changes in their order, and make the result durable. Returns the
        number of changes that were lost or cut.

        `keep` returns the part of a change that survives, or None. `keep_name` returns True if a
        change of names survives.
        """
        lost = 0
        for inode, change in self.unsynced():
            survivor = keep(change)
            lost += survivor is not change
            if survivor is not None:
                survivor.apply(inode.durable)
        for inode in self.inodes():
            inode.pending.clear()
            inode.content = bytearray(inode.durable)
            inode.poisoned = False
        for renaming in self.pending_names:
            if keep_name(renaming):
                renaming.apply(self.durable_names)
            else:
                lost += 1
        self.pending_names.clear()
        self.names = dict(self.durable_names)
        return lost
