"""Steps that the server does at once, in Lua. Times are in milliseconds, of the server's clock."""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from redis.asyncio import Redis


# Take a lock for ARGV[2], and return a number that is larger than that of any owner before.
# Owner ARGV[1] may have it already, if the response to its last request was lost.
LOCK = """
local owner = redis.call('GET', KEYS[1])
if owner and owner ~= ARGV[1] then return false end
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
return redis.call('INCR', KEYS[2])
"""

# INFO of the server that has KEYS[1], or nothing if that command is denied.
SERVER_INFO = """
local info = redis.pcall('INFO')
return type(info) == 'string' and info
"""

# Hold a lock for ARGV[2] more, or give it back, if it is still that of owner ARGV[1].
RENEW = """
if redis.call('GET', KEYS[1]) == ARGV[1] then
  return redis.call('PEXPIRE', KEYS[1], ARGV[2])
end
return 0
"""
UNLOCK = """
if redis.call('GET', KEYS[1]) == ARGV[1] then
  return redis.call('DEL', KEYS[1])
end
return 0
"""

# Remove consumer ARGV[2] of group ARGV[1], unless it has entries: they would go with it.
LEAVE = """
if #redis.call('XPENDING', KEYS[1], ARGV[1], '-', '+', 1, ARGV[2]) == 0 then
  return redis.call('XGROUP', 'DELCONSUMER', KEYS[1], ARGV[1], ARGV[2])
end
return 0
"""

# Take one of a number of turns (the generic cell rate algorithm). ARGV[1] is the distance between
# two, and ARGV[2] how far ahead a burst may go. Returns how long to wait, or 0 if it was taken.
# Returns -1 if the key is further ahead than this rate can take it, as a slower rate has used it.
# With ARGV[3], the key is only of this rate.
TAKE = """
local clock = redis.call('TIME')
local now = clock[1] * 1000 + clock[2] / 1000
local free = math.max(tonumber(redis.call('GET', KEYS[1]) or 0), now)
if free - now > ARGV[1] + ARGV[2] + 1 and not ARGV[3] then return -1 end
if free - now > tonumber(ARGV[2]) then
  return math.ceil(free - now - ARGV[2])
end
free = free + ARGV[1]
redis.call('SET', KEYS[1], string.format('%.3f', free), 'PX', math.ceil(free - now) + 1000)
return 0
"""

# Take an idempotency key, or return its record: state, fingerprint and result. ARGV: fingerprint,
# hold, whether a lost call is taken over, how long a lost one is remembered, the owner, and an id
# of the request, which the client sends again if the response was lost.
BEGIN_KEY = """
local state, print, answer, held, request = unpack(
  redis.call('HMGET', KEYS[1], 'state', 'print', 'answer', 'held', 'request'))
local clock = redis.call('TIME')
local now = clock[1] * 1000 + clock[2] / 1000
if state and request ~= ARGV[6] then
  if state == 'running' and now >= tonumber(held) then state = 'lost' end
  if not (state == 'lost' and ARGV[3] == '1' and print == ARGV[1]) then
    return {state, print, answer or ''}
  end
end
redis.call('HSET', KEYS[1], 'state', 'running', 'print', ARGV[1], 'held', now + ARGV[2],
  'owner', ARGV[5], 'request', ARGV[6])
redis.call('PEXPIRE', KEYS[1], ARGV[4])
return false
"""

# The steps of owner ARGV[1]. They do nothing once the call is done, or another one has the key.
_IF_OWNER = """
local state, owner = unpack(redis.call('HMGET', KEYS[1], 'state', 'owner'))
if state ~= 'running' or owner ~= ARGV[1] then return 0 end
"""
# Write the record of a running call again, if Redis has lost it. ARGV[4] is its fingerprint, and
# ARGV[5] how long it is remembered. The steps then return 2.
_RESTORE = """
local outcome = 1
if ARGV[4] and redis.call('EXISTS', KEYS[1]) == 0 then
  redis.call('HSET', KEYS[1], 'state', 'running', 'print', ARGV[4], 'held', 0, 'owner', ARGV[1])
  redis.call('PEXPIRE', KEYS[1], ARGV[5])
  outcome = 2
end
"""
# Hold the key for ARGV[2] more.
RENEW_KEY = f"""{_RESTORE}{_IF_OWNER}
local clock = redis.call('TIME')
redis.call('HSET', KEYS[1], 'held', clock[1] * 1000 + clock[2] / 1000 + ARGV[2])
return outcome
"""
# Keep the result ARGV[2] for ARGV[3].
FINISH_KEY = f"""{_RESTORE}{_IF_OWNER}
redis.call('HSET', KEYS[1], 'state', 'done', 'answer', ARGV[2])
redis.call('PEXPIRE', KEYS[1], ARGV[3])
return outcome
"""
FORGET_KEY = f"""{_IF_OWNER}
return redis.call('DEL', KEYS[1])
"""

FREE_S = 2.0  # longer: a caller that was cancelled waits longer for a server that hangs

_logger = logging.getLogger("holon_actors")


async def free(client: Redis, key: str, owner: str) -> bool:
    """Free a key if `owner` has it. A failure would hide what became of the work under the lock, so
    it is only logged. Returns False if Redis reports that `owner` did not have it.
    """
    try:
        async with asyncio.timeout(FREE_S):
            return bool(await client.register_script(UNLOCK)([key], [owner]))
    except Exception as error:  # noqa: BLE001  # the key expires
        _logger.warning("%s could not be released, and is left to expire: %s", key, error)
        return True
