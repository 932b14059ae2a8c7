"""Finds entries that were removed before a group had read them, and writes that a failover lost.

Redis skips removed entries without a sign. From version 7 on it counts the entries that were added
to a stream and those that a group has read. The difference, less the unread entries that exist, is
the loss. The next read resets that evidence, so the check comes before a read.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Any

from holon_actors.integrations.consuming.source import BrokerRefused
from holon_actors.integrations.redis.refusals import Naming, is_temporary

__all__ = ["LossCheck"]

CHECK_S = 0.05  # between two checks, unless trimming is near; shorter: fewer entries a second
REFUSED_S = 60.0  # before a check that Redis has refused is tried again

# For the group ARGV[1]. ARGV[2] is the last deleted id that the caller knows of. A loss is added to
# the group's read counter, so that one member reports it, once. Returns the loss (-1: some), the
# unread entries (-1: unknown), whether trimming is near, and four ids.
_CHECK = """
local function map(list)
  local found = {}
  for i = 1, #list, 2 do found[list[i]] = list[i + 1] end
  return found
end
local function order(id)
  local time, number = string.match(id, '(%d+)-(%d+)')
  return string.rep('0', 20 - #time) .. time .. string.rep('0', 20 - #number) .. number
end
if redis.call('EXISTS', KEYS[1]) == 0 then return {} end
local group
for _, each in ipairs(redis.call('XINFO', 'GROUPS', KEYS[1])) do
  if map(each).name == ARGV[1] then group = map(each) end
end
if not group then return {} end
local stream = map(redis.call('XINFO', 'STREAM', KEYS[1]))
local added, length, read = stream['entries-added'], stream.length, group['entries-read']
local last, newest = group['last-delivered-id'], stream['last-generated-id']
local first = length > 0 and stream['first-entry'][1] or ''
local deleted = stream['max-deleted-entry-id'] or ''
if not added then return {0, -1, 0, last, first, newest, deleted} end
if last == newest then return {0, 0, 0, last, first, newest, deleted} end
if not read and last == '0-0' then read = 0 end
local lost = 0
if read and (length == 0 or order(last) < order(first)) then
  lost = math.max(0, added - read - length)
elseif deleted ~= ARGV[2] and order(deleted) > order(last) then
  if read and added - read <= 1000 then
    lost = math.max(0, added - read - #redis.call('XRANGE', KEYS[1], '(' .. last, '+'))
  else
    lost = -1
  end
end
if lost > 0 then
  read = read + lost
  redis.call('XGROUP', 'SETID', KEYS[1], ARGV[1], last, 'ENTRIESREAD', string.format('%d', read))
end
local unread = read and added - read or -1
local near = added > length and 2 * unread >= length
return {lost, unread, near and 1 or 0, last, first, newest, deleted}
"""

_logger = logging.getLogger("holon_actors")


class LossCheck:
    """Checks one stream for one group. `report` gets a count (0: unknown) and a description."""

    def __init__(
        self, client: Any, stream: str, group: str, report: Callable[[int, str], None]
    ) -> None:
        self.unread: int | None = None  # at the last check
        self._client = client
        self._stream = stream
        self._group = group
        self._report = report
        self._check_at = 0.0
        self._deleted = b""
        self._newest: bytes | None = None  # the stream's last id, at the last check
        self._position = b"0-0"  # the last id that the group is known to have read
        self._was_refused = False

    def note_read(self, first: bytes, last: bytes, count: int) -> None:
        """Take in the ids of new entries that this consumer has read."""
        if _order(first) <= _order(self._position):
            self._report_rollback(f"the group's position went back from {self._position.decode()}")
        self._position = last
        if self.unread is not None:
            self.unread = max(0, self.unread - count)

    def _report_rollback(self, what: str) -> None:
        self._report(0, f"{what}: Redis lost recent writes, as in a failover, or an id was reset")

    async def run_if_due(self, now: float) -> None:
        """Report what was lost since the last check."""
        if now < self._check_at:
            return
        try:
            with Naming("EVAL", self._stream):
                found = await self._client.eval(_CHECK, 1, self._stream, self._group, self._deleted)
        except BrokerRefused as refused:  # the consumer works without this check
            if is_temporary(refused):
                return
            if not self._was_refused:
                _logger.warning("trimmed entries cannot be detected: %s", refused)
            self._was_refused, self._check_at = True, now + REFUSED_S
            return
        self._check_at = now + CHECK_S
        if not found:
            return
        lost, unread, is_near, last, first, newest, self._deleted = found
        self.unread = None if unread < 0 else unread
        if is_near:
            self._check_at = now
        if not self._deleted:  # Redis 6.2
            lost = -1 if self._has_gap(last, first, newest) else 0
        if _order(last) < _order(self._position):
            self._report_rollback(f"the group's position went back from {self._position.decode()}")
        elif self._newest is not None and _order(newest) < _order(self._newest):
            self._report_rollback(f"the stream's last id went back from {self._newest.decode()}")
        self._position, self._newest = last, newest
        if lost:
            amount = f"{lost} entries" if lost > 0 else "entries"
            what = f"{amount} after {last.decode()} were trimmed or deleted before they were read"
            self._report(max(0, lost), what)

    def _has_gap(self, last: bytes, first: bytes, newest: bytes) -> bool:
        """Return whether ids alone prove a loss: an id that was once the newest is behind the last
        delivered one, and before the first one that is left.
        """
        known = self._newest
        if not first:
            return newest != known and _order(last) < _order(newest)
        if known is not None:
            return _order(last) < _order(known) < _order(first)
        if (0, 0) < _order(last) < _order(first):
            _logger.warning(
                "stream %s: entries between %s and %s may have been trimmed before they were read",
                self._stream,
                last.decode(),
                first.decode(),
            )
        return False


def _order(entry_id: bytes) -> tuple[int, int]:
    time, _, number = entry_id.partition(b"-")
    return int(time), int(number)
