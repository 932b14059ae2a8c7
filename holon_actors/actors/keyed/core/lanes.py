"""The two ends of a lane, which keeps the order of a client's messages although no host waits.

A *client* calls keys without being a member. A *lane* carries its messages for one name to one
host, within one session, with rising numbers. The host takes them until one is for a shard that it
lacks, or until it leaves. It then *ends* the lane: it reports the number of the last message that
it has taken, and ignores all later ones. The client has kept those, and sends them again, in
order, to whichever hosts have their shards now.

So each message is either taken or returned, and the returned ones are the newest of their keys.
"""

from holon_actors.actors.remote.errors import RemoteProtocolError

# A host may end the session of a client that has stood still for so many heartbeats.
_STALL_BEATS = 1.5


class LaneReceiver:
    """A host's end of a lane."""

    __slots__ = ("is_open", "last_taken")

    def __init__(self) -> None:
        self.is_open = True
        self.last_taken = 0  # Invariant: all messages up to this number are taken, and no other.

    def admit(self, number: int, *, has_shard: bool) -> bool:
        """Return whether the host takes a message. If not, the lane has ended.

        Raises `RemoteProtocolError`.
        """
        if type(number) is not int or number <= self.last_taken:
            raise RemoteProtocolError("the numbers of a lane do not rise")
        if self.is_open and has_shard:
            self.last_taken = number
            return True
        self.is_open = False
        return False


class LaneSender[M]:
    """A client's end of a lane. It keeps each message, by its number, until it knows its fate.

    Invariant: while a message is kept here, no later one of its shard goes to another lane.
    """

    __slots__ = ("calls", "tells")

    def __init__(self) -> None:
        self.calls: dict[int, M] = {}  # The asks and sends whose callers still wait.
        self.tells: dict[int, M] = {}  # The tells that the host has not confirmed.

    @property
    def is_empty(self) -> bool:
        """True if the fate of each message is known."""
        return not (self.calls or self.tells)

    def confirm(self, last_taken: int) -> None:
        """Forget the tells that the host has taken."""
        self.tells = {number: tell for number, tell in self.tells.items() if number > last_taken}

    def end(self, last_taken: int) -> dict[int, M]:
        """Forget all messages, and return those that the host has ignored, the oldest first."""
        kept = self.calls | self.tells
        self.calls = {}
        self.tells = {}
        return {number: kept[number] for number in sorted(kept) if number > last_taken}

    def lose(self) -> list[M]:
        """Forget all messages, as the session has ended. Return the tells that may be lost.

        No message may be sent again, because the host may have taken it.
        """
        unconfirmed = list(self.tells.values())
        self.calls = {}
        self.tells = {}
        return unconfirmed


class StallDetector:
    """Notices that a client has stood still, if `note_running` is called once in each heartbeat."""

    __slots__ = ("_gap_max_s", "_running_at", "stall_count")

    def __init__(self, heartbeat_s: float, now: float) -> None:
        self.stall_count = 0
        self._gap_max_s = _STALL_BEATS * heartbeat_s
        self._running_at = now

    def note_running(self, now: float) -> int:
        """Note that the client runs, and return how often it has stood still."""
        if now - self._running_at > self._gap_max_s:
            self.stall_count += 1
        self._running_at = now
        return self.stall_count


class LinkCheck:
    """Decides whether a client has to check a lane's session before it sends.

    The host may have ended the session while the client was frozen. A message that is sent into
    such a session gets an unknown outcome, whereas a check that fails costs nothing.
    """

    __slots__ = ("_heartbeat_s", "_stall_count", "_was_late", "asked_at")

    def __init__(self, heartbeat_s: float, now: float) -> None:
        self.asked_at = now  # When the latest check has begun.
        self._heartbeat_s = heartbeat_s
        self._stall_count: int | None = None  # The client's stalls before the last good check.
        self._was_late = False

    def take_reply(self, stall_count: int, now: float) -> bool:
        """Note the reply to a check, and return whether to believe it.

        A late reply may have waited in the socket of a frozen client. Two in a row mean that one
        side is only slow, and a client that distrusted those would never be served.
        """
        is_late = now - self.asked_at >= _STALL_BEATS * self._heartbeat_s
        is_believed = self._was_late or not is_late
        self._was_late = is_late
        self._stall_count = stall_count if is_believed else None
        return is_believed

    def is_due(self, stall_count: int, silent_s: float) -> bool:
        """Return whether the client has stood still since the last check, or the host is silent."""
        return stall_count != self._stall_count or silent_s > self._heartbeat_s
