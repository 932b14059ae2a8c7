"""The decisions of placement, without any I/O.

`Loads` chooses the host for a new actor. `Window` decides how many of an actor's messages may be
*in flight*: sent to the host, but not yet reported as handled. More messages in flight hide the
network's latency, but all of them are lost if the host is.

`Avoidance` keeps actors away from a host where they fail to start, and `Probation` keeps them from
moving to a host that comes and goes.

*Placement* runs an actor that this system has spawned on another node, its *host*.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any

from holon_actors.util.backoff import backoff_s

WINDOW_MIN = 2  # One message is handled while the next is on its way.
WINDOW_MAX = 256
# A handler that takes this long is slow, and more messages in flight would not speed it up. The
# value is a little less than 0.1, because a timer may fire early.
SLOW_S = 0.099

AVOID_S = 10.0  # How long a host is avoided after the first failed start.
_AVOID_MAX_S = 3_600.0
PROBATION_S = 5.0
_STABLE_S = 600.0  # A host that stays this long does not count as one that comes and goes.
_PROBATION_RESET_S = 3_600.0


class Loads:
    """The numbers of actors that one system has on each host."""

    def __init__(self) -> None:
        self._by_host: dict[str, Counter[type]] = {}

    def add(self, host: str, kind: type) -> None:
        """Count an actor of a class."""
        self._by_host.setdefault(host, Counter())[kind] += 1

    def remove(self, host: str, kind: type) -> None:
        """Undo `add`."""
        counts = self._by_host[host]
        counts[kind] -= 1
        if not counts[kind]:
            del counts[kind]
        if not counts:
            del self._by_host[host]

    def count(self, host: str, kind: type) -> int:
        """Return the number of actors of a class on a host."""
        counts = self._by_host.get(host)
        return 0 if counts is None else counts[kind]

    def choose(self, hosts: Sequence[str], kind: type) -> str:
        """Return the host with the fewest actors of class `kind`.

        A tie goes to the host with the fewest actors of all classes, and then to the first.
        """

        def load(host: str) -> tuple[int, int]:
            counts = self._by_host.get(host)
            return (0, 0) if counts is None else (counts[kind], counts.total())

        return min(hosts, key=load)


class Avoidance[K]:
    """The keys that are avoided after a failure: for `first_s`, and twice as long each time."""

    def __init__(self, first_s: float) -> None:
        self._first_s = first_s
        self._failures: Counter[K] = Counter()
        self._until: dict[K, float] = {}

    def has(self, key: K, now: float) -> bool:
        """Return whether a key is avoided."""
        return key in self._until and now < self._until[key]

    def note_failure(self, key: K, now: float) -> float:
        """Avoid a key, and return for how many seconds."""
        self._failures[key] += 1
        seconds = backoff_s(self._failures[key], self._first_s, _AVOID_MAX_S)
        self._until[key] = now + seconds
        return seconds

    def forget(self, key: K) -> None:
        """Forget the failures of a key."""
        self._failures.pop(key, None)
        self._until.pop(key, None)


class Probation[K]:
    """The time that a new host must stay before running actors are moved to it.

    The time doubles whenever a host gets such actors and is soon gone. So it outgrows the life of a
    host that keeps crashing. It applies to all new hosts, because a host may return under another
    name and address.
    """

    def __init__(self) -> None:
        self._seconds = PROBATION_S
        self._reset_at = 0.0
        self._joined_at: dict[K, float] = {}
        self._seconds_of: dict[K, float] = {}
        self._used: set[K] = set()

    def hosts(self) -> list[K]:
        """Return the hosts that have joined, and are not gone."""
        return list(self._joined_at)

    def note_joined(self, host: K, now: float) -> None:
        """Start the probation of a host, unless it has had one."""
        if now >= self._reset_at:
            self._seconds = PROBATION_S
        self._joined_at.setdefault(host, now)
        self._seconds_of.setdefault(host, self._seconds)

    def has_passed(self, host: K, now: float) -> bool:
        """Return whether actors may be moved to a host."""
        return now - self._joined_at[host] >= self._seconds_of[host]

    def note_used(self, host: K) -> None:
        """Record that an actor is moved to a host."""
        self._used.add(host)

    def note_gone(self, host: K, now: float) -> None:
        """Forget a host, and lengthen later probations if actors were moved to it in vain."""
        stayed_s = now - self._joined_at.pop(host)
        doubled_s = min(2 * self._seconds_of.pop(host), _STABLE_S)
        if stayed_s < _STABLE_S:
            self._reset_at = now + _PROBATION_RESET_S
            if host in self._used:
                self._seconds = max(self._seconds, doubled_s)
        self._used.discard(host)


class Window:
    """The messages that were sent to a host and are not handled yet, by their numbers.

    The limit grows by one with each message that is handled quickly, so it doubles with each round
    trip. A stashed message is kept, but takes no capacity.
    """

    __slots__ = ("in_flight", "last", "limit", "stashed")

    def __init__(self) -> None:
        self.in_flight: dict[int, Any] = {}
        self.stashed: dict[int, Any] = {}
        self.last = 0  # The number of the newest message.
        self.limit = WINDOW_MIN

    @property
    def free_slots(self) -> int:
        """The number of messages that may be added. It is negative after the limit has shrunk."""
        return self.limit - len(self.in_flight)

    def add(self, item: Any) -> int:
        """Add a message, and return its number."""
        number = self.last = self.last + 1
        self.in_flight[number] = item
        return number

    def add_all(self, items: Sequence[Any]) -> int:
        """Add messages, and return the number of the first."""
        first = self.last + 1
        self.last += len(items)
        self.in_flight.update(enumerate(items, first))
        return first

    def remove_all(self, numbers: Iterable[int]) -> None:
        """Remove messages that are handled."""
        pop = self.in_flight.pop
        for number in numbers:
            if pop(number, None) is None:
                self.stashed.pop(number, None)

    def remove(self, number: int) -> Any:
        """Remove a message and return it, or None if it is not here."""
        item = self.in_flight.pop(number, None)
        return self.stashed.pop(number, None) if item is None else item

    def stash(self, numbers: Iterable[int]) -> None:
        """Note that messages were stashed."""
        for number in numbers:
            if number in self.in_flight:
                self.stashed[number] = self.in_flight.pop(number)

    def adapt(self, handled: int, *, is_slow: bool) -> None:
        """Grow the limit by `handled`, or reset it if a handler took `SLOW_S` or more."""
        if is_slow:
            self.limit = WINDOW_MIN
        elif self.limit < WINDOW_MAX:
            self.limit = min(self.limit + handled, WINDOW_MAX)

    def take_all(self) -> dict[int, Any]:
        """Remove and return all messages, oldest first."""
        items = {**self.stashed, **self.in_flight}
        self.in_flight = {}
        self.stashed = {}
        return {number: items[number] for number in sorted(items)}
