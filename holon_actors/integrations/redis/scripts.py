"""The Lua scripts for steps that Redis has to do atomically.

They serve locks, rate limits and idempotency keys, and remove a consumer from its group. Times are
in milliseconds, by the server's clock. A client sends a script again if its response was lost, so a
script may run twice for one request.

A *fencing token* is a number that rises with each new owner of a lock. The record of an idempotency
key is a hash. Its `state` is "running" or "done", and `print` is the *fingerprint*, a digest of the
call's input. `answer` is the stored result. The server in `owner` has the key until the time in
`held`; a call that is still "running" after that time is *lost*.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from redis.asyncio import Redis


# Take the lock KEYS[1] for the owner ARGV[1] and ARGV[2] milliseconds. Return a fencing token from
# the counter KEYS[2], or nothing if another owner has the lock. This owner may have it already, if
# the response to its last request was lost.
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

# Extend the lock KEYS[1] to ARGV[2] milliseconds from now, if ARGV[1] still owns it.
RENEW = """
if redis.call('GET', KEYS[1]) == ARGV[1] then
  return redis.call('PEXPIRE', KEYS[1], ARGV[2])
end
return 0
"""
# Release the lock KEYS[1], if ARGV[1] still owns it.
UNLOCK = """
if redis.call('GET', KEYS[1]) == ARGV[1] then
  return redis.call('DEL', KEYS[1])
end
return 0
"""

# Remove the consumer ARGV[2] from the group ARGV[1], unless it has pending entries, which would be
# lost with it.
LEAVE = """
if #redis.call('XPENDING', KEYS[1], ARGV[1], '-', '+', 1, ARGV[2]) == 0 then
  return redis.call('XGROUP', 'DELCONSUMER', KEYS[1], ARGV[1], ARGV[2])
end
return 0
"""

# Take a permit of a rate limit, by the generic cell rate algorithm. The key holds the time at which
# the next permit is free. ARGV[1] is the interval between permits, and ARGV[2] how far ahead a
# burst may go. Returns how long to wait, or 0 if the permit was taken.
#
# Returns -1 if the key is further ahead than this rate can take it, which means that a slower rate
# has used it. ARGV[3] turns that check off, for a key that only this rate uses.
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

# Take an idempotency key and return nothing, or else return its state, fingerprint and result.
# ARGV[1] is the fingerprint, and ARGV[2] how long to hold the key. If ARGV[3] is 1, a lost call is
# taken over. ARGV[4] is how long a lost call is remembered, and ARGV[5] is the owner. ARGV[6] is an
# id by which a repetition of this request is recognized.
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

# A prefix for scripts of the owner ARGV[1]. It returns 0 if the call is done, or if another owner
# has the key.
_IF_OWNER = """
local state, owner = unpack(redis.call('HMGET', KEYS[1], 'state', 'owner'))
if state ~= 'running' or owner ~= ARGV[1] then return 0 end
"""
# A prefix that writes the record of a running call again, if Redis has lost it. ARGV[4] is its
# fingerprint, and ARGV[5] how long it is remembered. The script then returns 2 instead of 1.
_RESTORE = """
local outcome = 1
if ARGV[4] and redis.call('EXISTS', KEYS[1]) == 0 then
  redis.call('HSET', KEYS[1], 'state', 'running', 'print', ARGV[4], 'held', 0, 'owner', ARGV[1])
  redis.call('PEXPIRE', KEYS[1], ARGV[5])
  outcome = 2
end
"""
# Hold the key until ARGV[2] milliseconds from now.
RENEW_KEY = f"""{_RESTORE}{_IF_OWNER}
local clock = redis.call('TIME')
redis.call('HSET', KEYS[1], 'held', clock[1] * 1000 + clock[2] / 1000 + ARGV[2])
return outcome
"""
# Store the result ARGV[2] for ARGV[3] milliseconds.
FINISH_KEY = f"""{_RESTORE}{_IF_OWNER}
redis.call('HSET', KEYS[1], 'state', 'done', 'answer', ARGV[2])
redis.call('PEXPIRE', KEYS[1], ARGV[3])
return outcome
"""
# Delete the record of a running call, so that the key is free again.
FORGET_KEY = f"""{_IF_OWNER}
return redis.call('DEL', KEYS[1])
"""

# KEYS: a stream. ARGV: ids. Returns those that the stream does not have, and sends no entry.
MISSING = """
local missing = {}
for _, id in ipairs(ARGV) do
    if #redis.call('XRANGE', KEYS[1], id, id) == 0 then
        missing[#missing + 1] = id
    end
end
return missing
"""

FREE_S = 2.0  # The time limit of a release. It delays a cancelled caller if the server hangs.

_logger = logging.getLogger("holon_actors")


async def free(client: Redis, key: str, owner: str) -> bool:
    """Release the lock `key`. Return False if Redis reports that `owner` did not have it.

    An error is only logged, because raising it would hide the outcome of the work under the lock.
    """
    try:
        async with asyncio.timeout(FREE_S):
            return bool(await client.register_script(UNLOCK)([key], [owner]))
    except Exception as error:  # noqa: BLE001  # The key will expire.
        _logger.warning("%s could not be released, and is left to expire: %s", key, error)
        return True
