"""Chooses the member that a client asks next. Pure: names and addresses in, a name out.

That is the leader, as long as it is known and replies; otherwise the members in turn.
"""

from collections.abc import Mapping
from typing import Any

from holon_actors.actors.remote.endpoints import absolute_url
from holon_actors.errors import ConfigError


def checked_members(members: Any) -> dict[str, str]:
    """Return the argument `members=`, with the addresses as processes in other directories know
    them. Raises `ConfigError` unless it is a mapping with a member.
    """
    if isinstance(members, Mapping) and members:
        return {name: absolute_url(url) for name, url in members.items()}
    raise ConfigError(
        f"members={members!r:.80}: expected at least one name with its address, such as"
        ' {"a": "tcp://127.0.0.1:7501"}'
    )


class Targets:
    """The members that a client knows. `home` is asked first while no leader is known."""

    __slots__ = ("_home", "_missed", "_next", "addresses", "leader")

    def __init__(self, addresses: Mapping[str, str], home: str | None = None) -> None:
        self.addresses = dict(addresses)
        self._home = home
        self.leader = ""  # the name of the leader, as far as known
        # The position in `addresses` of the member to ask while no leader is known.
        self._next = 0
        self._missed = 0  # failed attempts in a row

    def learn(self, leader: str, members: Mapping[str, str]) -> None:
        """Record a member's reply: the leader ("" if not known) and the members' addresses."""
        if members:
            self.addresses = dict(members)
        if leader in self.addresses:
            self.leader = leader

    def pick(self) -> str:
        """Return the name of the member to ask next."""
        if self.leader in self.addresses:
            return self.leader
        if self._home is not None and self._missed == 0:
            return self._home
        names = list(self.addresses)
        return names[self._next % len(names)]

    def replied(self) -> None:
        """Record that the member has replied."""
        self._missed = 0

    def missed(self, name: str) -> bool:
        """Record that a member could not be reached or could not help, and go on to the next.
        Returns True if all members have been tried, so that it is time for a pause.
        """
        if name == self.leader:
            self.leader = ""
        names = list(self.addresses)
        # Continue after the failed member: it may be dead, and asking it again would cost a whole
        # attempt.
        self._next = names.index(name) + 1 if name in self.addresses else self._next + 1
        self._missed += 1
        return self._missed % max(1, len(names)) == 0
