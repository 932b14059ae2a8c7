"""The link from one node to another: the frames on their way, and the times of their arrival. Pure
code: time and random draws are arguments, and the link calls nothing.

The link's *profile* gives its delays, and the probabilities of its faults. Most faults are decided
when frames are sent. A *cut* between the two nodes also drops the frames that are already on their
way. Unless the profile says otherwise, frames arrive in order: none is due before earlier ones.

A `Stream` supplies the random draws, and records each under a *label* that says what it decides.
The link does not look into frames, so the code calls them *items*.
"""

import math
from collections.abc import Callable
from heapq import heapify, heappop, heappush

from holon_actors.testing._choices.chance import S, chance, uniform_ns
from holon_actors.testing._choices.tape import Stream
from holon_actors.testing.profiles import LinkProfile, LinkStatistics


class SimLink[T]:
    """Carries items of any type from one node to another."""

    def __init__(self, from_: str, to: str, profile: LinkProfile, stream: Stream) -> None:
        self.from_ = from_
        self.to = to
        self.profile = profile
        self.factor = 1.0  # each delay is multiplied by it
        self.extra_ns = 0  # added to each delay
        self.held_until_ns = 0.0  # nothing arrives before this time; infinity: until a release
        self._stream = stream
        # The labels are made once, as every send needs them.
        name = f"{from_}>{to}"
        self._delay_label = f"{name} delay"
        self._loss_label = f"{name} loss"
        self._reorder_label = f"{name} reorder"
        self._overtaken_label = f"{name} overtaken"
        self._duplicate_label = f"{name} duplicate"
        self._copy_label = f"{name} copy"
        self._waiting: list[tuple[int, int, T]] = []  # a heap, by due time and number
        self._number = 0
        self._last_due_ns = 0  # the latest arrival of items that keep their order
        self._free_at_ns = 0  # the time at which the bandwidth allows the next byte
        self.dropped = 0
        self._sent = self._delivered = self._duplicated = self._reordered = self._refused = 0

    # Sending

    def offer(self, now_ns: int, size: int, item: T) -> bool:
        """Accept an item of `size` bytes. Returns False, and changes nothing else than the count of
        rejections, if there is no capacity.
        """
        profile = self.profile
        if len(self._waiting) >= profile.capacity:
            self._refused += 1
            return False
        self._sent += 1
        if chance(self._stream, self._loss_label, profile.loss):
            self.dropped += 1
        else:
            self._accept(self._due_ns(now_ns, size), item)
        return True

    def count_cut_off(self) -> None:
        """Count an item that is lost as soon as it is sent, as the nodes are cut off."""
        self._sent += 1
        self.dropped += 1

    def _due_ns(self, now_ns: int, size: int) -> int:
        start_ns = now_ns
        if self.profile.bandwidth is not None:
            start_ns = max(now_ns, self._free_at_ns) + round(size * S / self.profile.bandwidth)
            self._free_at_ns = start_ns
        delay_ns = self.profile.delay.draw_ns(self._stream, self._delay_label)
        if self.factor != 1.0:
            delay_ns = round(delay_ns * self.factor)
        return start_ns + delay_ns + self.extra_ns

    def _accept(self, due_ns: int, item: T) -> None:
        """Queue an item. By chance it is delayed so that others may overtake it, or is copied."""
        profile = self.profile
        stream = self._stream
        if chance(stream, self._reorder_label, profile.reorder):
            self._reordered += 1
            self._push(due_ns + self._late_ns(self._overtaken_label), item)
        else:
            due_ns = self._last_due_ns = max(due_ns, self._last_due_ns)
            self._push(due_ns, item)
        if chance(stream, self._duplicate_label, profile.duplicate):
            self._duplicated += 1
            self._push(due_ns + self._late_ns(self._copy_label), item)

    def _late_ns(self, label: str) -> int:
        return uniform_ns(self._stream, label, self.profile.late_s)

    def _push(self, due_ns: int, item: T) -> None:
        self._number += 1
        heappush(self._waiting, (due_ns, self._number, item))

    # Arriving

    @property
    def due_ns(self) -> int | None:
        """The time of the next arrival. None if the link is empty, or holds back everything until a
        release.
        """
        if not self._waiting:
            return None
        due_ns = self._waiting[0][0]
        if self.held_until_ns <= due_ns:
            return due_ns
        return None if self.held_until_ns == math.inf else int(self.held_until_ns)

    def arriving(self, now_ns: int) -> bool:
        """Return True if the next item has arrived."""
        due_ns = self.due_ns
        return due_ns is not None and due_ns <= now_ns

    @property
    def next(self) -> T:
        """The item that arrives next."""
        _, _, item = self._waiting[0]
        return item

    def take(self, *, delivered: bool) -> T:
        """Remove the next item, and count it as delivered or as dropped."""
        if delivered:
            self._delivered += 1
        else:
            self.dropped += 1
        _, _, item = heappop(self._waiting)
        return item

    @property
    def half_empty(self) -> bool:
        """True if the link is at most half full. Senders that found no capacity are then told to
        try again.
        """
        return len(self._waiting) <= self.profile.capacity // 2

    def lose(self, doomed: Callable[[T], bool]) -> int:
        """Drop the items for which `doomed` returns True, and return how many were dropped."""
        remaining = [
            (due_ns, number, item) for due_ns, number, item in self._waiting if not doomed(item)
        ]
        lost = len(self._waiting) - len(remaining)
        self.dropped += lost
        self._waiting = remaining
        heapify(remaining)
        if not remaining:
            self._last_due_ns = self._free_at_ns = 0
        return lost

    def statistics(self) -> LinkStatistics:
        return LinkStatistics(
            sent=self._sent,
            delivered=self._delivered,
            dropped=self.dropped,
            duplicated=self._duplicated,
            reordered=self._reordered,
            refused=self._refused,
            waiting=len(self._waiting),
        )
