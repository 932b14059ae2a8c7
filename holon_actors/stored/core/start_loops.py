"""Keeps a key from restarting for ever because each of its starts leads to a refused row.

A refusal restarts its key, and uses up the message that has caused it. So the restarts end, unless
the start supplies the next cause, as when `started` tells its actor a duplicate. Such a message
*stems from the start*, and so do the messages that its handler tells or sends to the same key.

- If such a tell is refused, the others that wait are dropped. The next start makes them again, and
  only a message from *outside* leads to that start.
- A load is *in vain* if it soon ends in a refusal, and has got no message from outside any further.
  After three in a row the key *rests*, for longer each time. Its callers get the error meanwhile.

A key gets this object with its first refusal, so that no other key pays for it.
"""

from holon_actors.errors import ConfigError, RowRefused
from holon_actors.stored.core.suspects import MessageSet
from holon_actors.util.backoff import backoff_s

_VAIN_LOADS_MAX = 3
_SOON_S = 10.0
_FIRST_REST_S = 1.0
_REST_MAX_S = 60.0


class StartLoop:
    """What the loads of one key have achieved since its first refusal."""

    def __init__(self) -> None:
        self.tells = MessageSet()  # These stem from a start, and are not handled yet.
        self.has_progress = True  # The present load is not in vain.
        self.has_start_sent = False  # In this load, a stored message stems from the start.
        self._loaded_at = 0.0
        self._vain_count = 0
        self._rests_until = 0.0
        self._refusal: RowRefused | None = None

    def begin_load(self, address: object, now: float) -> None:
        """Note that the key is loaded again. Raises `ConfigError` while it rests."""
        if self._vain_count >= _VAIN_LOADS_MAX and now < self._rests_until:
            raise ConfigError(
                f"{address} cannot start, as each start leads to a refused row: {self._refusal};"
                " check what its constructor, `started` and `members_changed` change, tell and send"
            ) from self._refusal
        self._loaded_at = now
        self.has_progress = False
        self.has_start_sent = False

    def is_young(self, now: float) -> bool:
        """Return whether the present load is so recent that a refusal could be part of a loop."""
        return now - self._loaded_at <= _SOON_S

    def note_progress(self) -> None:
        """Note that a message from outside has had its turn, and is not just lost with another."""
        self.has_progress = True

    def note_send_of_start(self) -> None:
        """Note that a stored message stems from the start."""
        self.has_start_sent = True

    def note_refusal(self, refusal: RowRefused, now: float) -> None:
        """Note that the present load has ended in a refusal."""
        self._refusal = refusal
        if self.has_progress or not self.is_young(now):
            self._vain_count = 0
            return
        self._vain_count += 1
        rest_count = self._vain_count - _VAIN_LOADS_MAX + 1
        if rest_count > 0:
            self._rests_until = now + backoff_s(rest_count, _FIRST_REST_S, _REST_MAX_S)
