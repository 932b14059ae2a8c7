"""The configuration of a group: its members, and which of them vote. Changes are planned in
`changes.py`.

While `outgoing` is not empty, the configuration is joint: elections and commits need a majority of
`voters` and a majority of `outgoing` (Ongaro's thesis, section 4.3).

A *voter* counts in elections and commits, and a *learner* only receives the log. `outgoing` are the
voters from before a change that is in progress.
"""

from dataclasses import dataclass, field
from functools import lru_cache

from holon_transports.codec import dumps, loads

_CACHED_BYTES_MAX = 4_096


@dataclass(frozen=True, slots=True)
class Configuration:
    """The members of a group; immutable.

    Invariants: all names are sorted and in `addresses`; no learner is in `voters` or `outgoing`;
    `learners_next` are outgoing voters that become learners when the joint configuration is left.
    """

    voters: tuple[str, ...] = ()
    outgoing: tuple[str, ...] = ()
    learners: tuple[str, ...] = ()
    learners_next: tuple[str, ...] = ()
    addresses: tuple[tuple[str, str], ...] = ()  # sorted pairs of name and endpoint
    members: tuple[str, ...] = field(init=False, repr=False, compare=False)  # all names, sorted

    def __post_init__(self) -> None:
        members = tuple(sorted({*self.voters, *self.outgoing, *self.learners}))
        object.__setattr__(self, "members", members)

    @property
    def joint(self) -> bool:
        """True during the change from `outgoing` to `voters`."""
        return bool(self.outgoing)

    def votes(self, member: str) -> bool:
        """Return True if the member has a vote now."""
        return member in self.voters or member in self.outgoing

    @property
    def voter_addresses(self) -> dict[str, str]:
        """The addresses of the members that have a vote now."""
        return {name: address for name, address in self.addresses if self.votes(name)}

    def encode(self) -> bytes:
        """Return the configuration as the data of an entry."""
        return dumps(
            [
                list(self.voters),
                list(self.outgoing),
                list(self.learners),
                list(self.learners_next),
                [list(pair) for pair in self.addresses],
            ]
        )

    @staticmethod
    def decode(data: bytes) -> Configuration:
        """Read the data of an entry. Raises `CodecError`, or ValueError for another shape."""
        return _decode_cached(data) if len(data) <= _CACHED_BYTES_MAX else _decode(data)


def _decode(data: bytes) -> Configuration:
    voters, outgoing, learners, learners_next, addresses = loads(data)
    return Configuration(
        tuple(voters),
        tuple(outgoing),
        tuple(learners),
        tuple(learners_next),
        tuple((name, address) for name, address in addresses),
    )


# All members in this process decode the same few configurations. Only small ones are cached, as
# other nodes can send any number of different ones.
_decode_cached = lru_cache(maxsize=1_024)(_decode)
