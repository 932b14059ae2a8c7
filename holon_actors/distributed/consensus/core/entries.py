"""The entries of a log, and the description of a snapshot.

The log is the sequence of entries that all members agree on. An entry has its position (`index`)
and the `term` of the leader that appended it. A snapshot replaces the entries up to an index by the
state that results from them.
"""

from dataclasses import dataclass
from enum import IntEnum
from typing import NamedTuple

from holon_actors.distributed.consensus.core.configuration import Configuration


class EntryKind(IntEnum):
    """The purpose of an entry."""

    COMMAND = 0  # for the state machine
    NOOP = 1  # a leader's first entry, with which entries of earlier terms are committed
    CONFIGURATION = 2  # `Configuration.decode(data)` is in force from here on


class Entry(NamedTuple):
    """An entry of the log. `index` counts from 1."""

    index: int  # type: ignore[assignment]  # hides tuple.index, which is not needed here
    term: int
    kind: int
    data: bytes


@dataclass(frozen=True, slots=True)
class SnapshotMeta:
    """The description of a snapshot: the state after the entry `index`, and the configuration then.

    The snapshot at index 0 is that of a group without history, with the first configuration. `size`
    (bytes) and `checksum` are those of the file; the core only passes them on.
    """

    index: int
    term: int
    configuration: Configuration
    size: int = 0
    checksum: int = 0
