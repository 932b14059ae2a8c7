"""Detects entries that were removed before a group read them, and writes that a failover lost.

When entries of a stream are trimmed or deleted before a consumer group has read them, Redis skips
them silently. From version 7 on, it counts the entries that were added to a stream and those that a
group has read. So the loss is `added - read - unread entries that still exist`. The group's next
read corrects its counter and so hides the loss, which is why the check comes before a read.

A consumer that is the only member of its group can also detect a loss afterwards: the group's
counter has then grown by more than the entries that this consumer has read. Redis 6.2 has no
counters, so with it only a gap in the ids proves a loss.

A failover shows as a *rollback*: the group's position or the stream's last id goes back.
"""

import logging
from collections.abc import Callable
from typing import Any, NamedTuple

from holon_actors.integrations.consuming.source import BrokerRefused
from holon_actors.integrations.redis.rejections import Naming, is_temporary
from holon_actors.integrations.redis.scripts import SERVER_INFO

# The interval between checks, unless trimming is about to reach unread entries. A shorter one would
# cost throughput.
CHECK_S = 0.1
REJECTED_S = 60.0  # the pause before a check that Redis has rejected is tried again

# Checks the stream KEYS[1] for the group ARGV[1]. ARGV[2] is the last deleted id that the caller
# knows of. Returns the fields of `_State`, or nothing if the stream or the group is missing. The
# script adds a loss to the group's read counter, so that only one member reports the loss, and only
# once.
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
if added and not read and last == '0-0' then read = 0 end
local lost = 0
if not added or last == newest then
  lost = 0
elseif read and (length == 0 or order(last) < order(first)) then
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
return {lost, added or -1, read or -1, length, group.consumers, last, first, newest, deleted}
"""

_logger = logging.getLogger("holon_actors")


class _State(NamedTuple):
    """A stream and its group. A number is -1 if Redis does not know it."""

    lost: int  # unread entries that were removed since any member's last check
    added: int  # all entries that were ever added to the stream
    read: int  # the entries that the group has read, including those reported as lost
    length: int  # the entries that the stream has
    consumers: int  # the members of the group
    last: bytes  # the last id that was delivered
    first: bytes  # the first id in the stream, or b"" if it is empty
    newest: bytes  # the last id that was added
    deleted: bytes  # the largest id that XDEL has removed

    @property
    def removed(self) -> int:
        return self.added - self.length

    @property
    def unread(self) -> int | None:
        if self.last == self.newest:
            return 0
        return None if self.read < 0 else self.added - self.read


class LossCheck:
    """Checks one stream for one group. `report` gets a count (0: unknown) and a description."""

    def __init__(
        self, client: Any, stream: str, group: str, report: Callable[[int, str], None]
    ) -> None:
        self._client = client
        self._stream = stream
        self._group = group
        self._report = report
        self._check_at = 0.0
        self._state: _State | None = None  # at the last check
        self._read_count = 0  # the entries that this consumer has read since the last check
        self._position = b"0-0"  # the last id that the group is known to have read
        self._was_rejected = False

    @property
    def unread(self) -> int:
        """The number of entries that were last known to be unread."""
        if self._state is None:
            return 0
        return max(0, (self._state.unread or 0) - self._read_count)

    def note_read(self, first: bytes, last: bytes, count: int) -> None:
        """Note that this consumer has read `count` new entries, with ids from `first` to `last`."""
        if _order(first) <= _order(self._position):
            self._report_rollback(f"the group's position went back from {self._position.decode()}")
        self._position = last
        self._read_count += count

    def _report_rollback(self, evidence: str) -> None:
        self._report(
            0, f"{evidence}: Redis lost recent writes, as in a failover, or an id was reset"
        )

    async def run_if_due(self, now: float) -> None:
        """Report what was lost since the last check."""
        if now < self._check_at:
            return
        deleted = b"" if self._state is None else self._state.deleted
        try:
            with Naming("EVAL", self._stream):
                fields = await self._client.eval(_CHECK, 1, self._stream, self._group, deleted)
        except BrokerRefused as rejected:  # The consumer also works without this check.
            if is_temporary(rejected):
                return
            if not self._was_rejected:
                _logger.warning("trimmed entries cannot be detected: %s", rejected)
            self._was_rejected = True
            self._check_at = now + REJECTED_S
            return
        self._check_at = now + CHECK_S
        if not fields:
            return
        state = _State(*fields)
        self._compare(state)
        # The stream is being trimmed and half of it is unread, so check before every read.
        if state.removed > 0 and state.unread and 2 * state.unread >= state.length:
            self._check_at = now

    def _compare(self, state: _State) -> None:
        """Report the losses and rollbacks since the last check, and remember the new state."""
        before = self._state
        lost = state.lost
        if state.added < 0:  # Redis 6.2
            lost = -1 if self._has_gap(state) else 0
        elif before is not None and lost >= 0:
            lost += _skipped(before, state, self._read_count)
        if lost:
            amount = f"{lost} entries" if lost > 0 else "entries"
            place = (before or state).last
            description = (
                f"{amount} after {place.decode()} were trimmed or deleted before they were read"
            )
            self._report(max(0, lost), description)
        if _order(state.last) < _order(self._position):
            self._report_rollback(f"the group's position went back from {self._position.decode()}")
        elif before is not None and _order(state.newest) < _order(before.newest):
            self._report_rollback(f"the stream's last id went back from {before.newest.decode()}")
        self._state = state
        self._position = state.last
        self._read_count = 0

    def _has_gap(self, state: _State) -> bool:
        """Return whether the ids alone prove a loss.

        They do if an id that was once the newest lies after the last delivered one, and before the
        first one that is left.
        """
        last = _order(state.last)
        earlier_newest = None if self._state is None else self._state.newest
        if not state.first:
            return state.newest != earlier_newest and (0, 0) < last < _order(state.newest)
        if earlier_newest:
            return last < _order(earlier_newest) < _order(state.first)
        if (0, 0) < last < _order(state.first):
            _logger.warning(
                "stream %s: entries between %s and %s may have been trimmed before they were read",
                self._stream,
                state.last.decode(),
                state.first.decode(),
            )
        return False


async def warn_of_eviction(client: Any, stream: str) -> None:
    """Log if the server of a stream may evict it. A stream has no expiry, so few policies do."""
    try:
        with Naming("EVAL", stream):
            text = await client.eval(SERVER_INFO, 1, stream)
    except BrokerRefused:
        return
    lines = text.decode(errors="replace").splitlines() if isinstance(text, bytes) else []
    info = dict(line.split(":", 1) for line in lines if ":" in line)
    policy = info.get("maxmemory_policy", "")
    if policy.startswith("allkeys") and info.get("maxmemory") != "0":
        _logger.warning(
            "stream %s: Redis has maxmemory-policy %s: when it is full, it may evict the whole "
            "stream. Use a server with the policy noeviction",
            stream,
            policy,
        )


def _skipped(before: _State, after: _State, read_count: int) -> int:
    """Return how many entries were skipped between two checks. Only a sole member can tell."""
    if max(before.consumers, after.consumers) > 1 or min(before.read, after.read) < 0:
        return 0
    skipped = after.read - after.lost - before.read - read_count
    return max(0, min(skipped, after.removed - before.removed))


def _order(entry_id: bytes) -> tuple[int, int]:
    """Return an entry id as two numbers, which sort as Redis sorts the ids."""
    time, _, number = entry_id.partition(b"-")
    return int(time), int(number)
