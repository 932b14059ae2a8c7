"""Consistent hashing with bounded loads.

A key belongs to the next point on a ring on which each endpoint has many points, made from its
stable name. One endpoint more or less moves only the keys between its points. A key whose endpoint
is full goes to another part of the ring, not to the neighbour, which would be the next to be full
(Chen, Coleman, Shrivastava: "Revisiting Consistent Hashing with Bounded Loads").
"""

from bisect import bisect, bisect_left, insort
from collections.abc import Container, Iterable, Iterator
from functools import lru_cache
from hashlib import blake2b
from math import ceil, log

from holon_actors.mesh.balancing.member import PoolMember

# The points of an endpoint with weight 1. With so many, the fullest endpoint gets some 8% more keys
# than the average.
_POINTS = 160
_POINTS_MAX = 16 * _POINTS
_DIGEST = 64  # the bytes of one hash, which gives eight points
_WALKS = 8  # the places on the ring that are tried for one key


class PoolRing:
    """The points of a pool's members, usable or not."""

    __slots__ = ("_hashes", "_members", "_owners", "_scale")

    def __init__(self, members: Iterable[PoolMember] = ()) -> None:
        self._members = dict.fromkeys(members)
        self._build()

    def add(self, member: PoolMember) -> None:
        """Add the points of a member."""
        self._members[member] = None
        if self._scale != _scale_of(self._members):
            self._build()
        for point in self._points(member):
            if point not in self._owners:
                insort(self._hashes, point)
                self._owners[point] = member

    def remove(self, member: PoolMember) -> None:
        """Remove the points of a member."""
        del self._members[member]
        if self._scale != _scale_of(self._members):
            self._build()
        for point in self._points(member):
            if self._owners.get(point) is member:
                del self._owners[point]
                del self._hashes[bisect_left(self._hashes, point)]

    def walk(self, key: str, without: Container[PoolMember] = ()) -> Iterator[PoolMember]:
        """Yield members for a key: first its owner, then those at other places on the ring. A
        member may come twice. The members in `without` are skipped, so it must not contain all
        members.
        """
        hashes = self._hashes
        for walk in range(_WALKS):
            salted_key = f"{key}\0{walk}" if walk else key
            place = bisect(hashes, _point(salted_key))
            while True:
                member = self._owners[hashes[place % len(hashes)]]
                if member not in without:
                    break
                place += 1
            yield member

    def successors(self, key: str) -> Iterator[PoolMember]:
        """Yield all members: the owner of a key, its owner without that member, and so on."""
        passed: set[PoolMember] = set()
        while len(passed) < len(self._members):
            member = next(self.walk(key, passed))
            passed.add(member)
            yield member

    def walk_all(self, key: str, without: Container[PoolMember] = ()) -> Iterator[PoolMember]:
        """Like `walk`, but then yield all members, in the order of weighted rendezvous hashing."""
        yield from self.walk(key, without)
        yield from sorted(
            self._members,
            key=lambda member: (
                member.weight / log(fraction_of(f"{key}\0{member.endpoint.instance}"))
            ),
        )

    def _build(self) -> None:
        self._scale: float = _scale_of(self._members)
        self._owners: dict[int, PoolMember] = {}
        for member in self._members:
            self._owners |= dict.fromkeys(self._points(member), member)
        self._hashes: list[int] = sorted(self._owners)

    def _points(self, member: PoolMember) -> tuple[int, ...]:
        return _points_of(member.endpoint.instance, max(1, round(self._scale * member.weight)))


def _scale_of(members: Iterable[PoolMember]) -> float:
    """Return the points per unit of weight. With equal weights, all releases have the same ring."""
    weights = {member.weight for member in members}
    heaviest = max(weights, default=0.0) or 1.0
    if len(weights) > 1 and heaviest < 1:
        return _POINTS / heaviest
    return min(_POINTS, _POINTS_MAX / heaviest)


def fraction_of(key: str) -> float:
    """Return a number between 0 and 1 that is independent of the key's place on the ring."""
    return (_point(key) % 2**24 + 0.5) / 2**24


def _point(key: str) -> int:
    return int.from_bytes(blake2b(_bytes(key), digest_size=8).digest())


@lru_cache(maxsize=10_000)  # a node has the same points for each of its services
def _points_of(instance: str, count: int) -> tuple[int, ...]:
    name = _bytes(instance)
    digest_count = ceil(count * 8 / _DIGEST)
    digests = b"".join(
        blake2b(name, digest_size=_DIGEST, salt=number.to_bytes(8)).digest()
        for number in range(digest_count)
    )
    return tuple(int.from_bytes(digests[start : start + 8]) for start in range(0, count * 8, 8))


def _bytes(text: str) -> bytes:
    return text.encode("utf-8", "surrogatepass")
