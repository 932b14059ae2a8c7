"""Decides whether enough voters agree, in an election or on an index. Pure functions.

A *quorum* is a majority of the voters. In a joint configuration it is a majority of the old voters
and a majority of the new ones (Ongaro's thesis, section 4.3).
"""

from collections.abc import Callable, Collection, Mapping
from enum import Enum
from typing import Final

from holon_actors.distributed.consensus.core.configuration import Configuration


class Tally(Enum):
    """The state of an election."""

    WON = "won"
    LOST = "lost"
    OPEN = "open"


# Used for every vote, and a global name is quicker to find than a member of an Enum.
WON: Final = Tally.WON
LOST: Final = Tally.LOST
OPEN: Final = Tally.OPEN


def reached_value(configuration: Configuration, values: Callable[[str], int]) -> int:
    """Return the largest value that a quorum of the voters has reached; 0 without voters."""
    reached = _majority_value(configuration.voters, values)
    if configuration.outgoing:
        reached = min(reached, _majority_value(configuration.outgoing, values))
    return reached


def reached(configuration: Configuration, names: Collection[str]) -> bool:
    """Return True if the names contain a quorum of the voters."""
    if not _is_majority(names, configuration.voters):
        return False
    return not configuration.outgoing or _is_majority(names, configuration.outgoing)


def count(configuration: Configuration, votes: Mapping[str, bool]) -> Tally:
    """Return the state of an election, which is lost as soon as no majority is possible."""
    tally = _count(configuration.voters, votes)
    if not configuration.outgoing or tally is LOST:
        return tally
    outgoing_tally = _count(configuration.outgoing, votes)
    return outgoing_tally if tally is WON or outgoing_tally is LOST else tally


def _count(voters: tuple[str, ...], votes: Mapping[str, bool]) -> Tally:
    cast = [votes[name] for name in voters if name in votes]
    granted = sum(cast)
    if 2 * granted > len(voters):
        return WON
    return LOST if 2 * (len(cast) - granted) >= len(voters) else OPEN


def _is_majority(names: Collection[str], voters: tuple[str, ...]) -> bool:
    return 2 * len([name for name in voters if name in names]) > len(voters)


def _majority_value(voters: tuple[str, ...], values: Callable[[str], int]) -> int:
    if not voters:
        return 0
    ascending = sorted(map(values, voters))
    return ascending[(len(ascending) - 1) // 2]  # this value and all after it are a majority
