"""Lets an ask come after the earlier sends of its task.

A `send` stores its message in the key's *inbox*, while an ask goes straight to the host, and could
overtake it. Reading the inbox before every ask would be slow. So each task remembers to which keys
it has sent, and only an ask that follows such a send first has the key work through its inbox.

An ask does not wait for the backlog of other tasks. If one of them has sent to its key lately, the
ask waits only while the key keeps up with its inbox. So a request normally sees the send of the one
before it.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

from holon_actors.actors.errors import AskTimeout
from holon_actors.actors.kernel.asks.deadlines import DURATION_TYPES, ExtensibleLimit, parse_timeout
from holon_actors.actors.kernel.message import UntracedMessage
from holon_actors.actors.keyed.stored_messages import AskWithId, AwaitSends, ListStates

if TYPE_CHECKING:
    from holon_actors.actors.keyed.router import KeyRef

Recipient: TypeAlias = tuple[str, str]  # The name by which hosts know a class, and a key.

_RECIPIENTS_MAX = 32  # One task remembers so many recipients one by one.
_REMEMBERED_MAX = 10_000
_LAST_ATTEMPT_S = 0.001

# The names to which this process has ever sent. The asks of other names need no further check.
names_with_sends: set[str] = set()
# The recipients of all tasks that no ask has followed yet. Forgetting one is harmless.
_recent: dict[Recipient, bool] = {}


class Sent:
    """Some sends of one task. `until` is the time of the last one, by the store's clock."""

    __slots__ = ("count", "followed", "in_flight", "merged_into", "until")

    def __init__(self, until: float = 0.0) -> None:
        self.until = until
        self.count = 0  # So many sends have ended.
        self.in_flight = 0
        # The keys that have handled all of these sends, each with the `id` of the asker's router.
        self.followed: set[tuple[Recipient, int]] = set()
        # This is set once the task no longer remembers the recipient of these sends.
        self.merged_into: Sent | None = None

    def note(self, sent_at: float) -> None:
        """Note a message that may be stored. Its time is infinite if it is unknown."""
        self.until = max(self.until, sent_at)
        self.count += 1
        self.followed.clear()
        if self.merged_into is not None:
            self.merged_into.note(sent_at)


class _TaskSends(NamedTuple):
    """The sends of one task, which include those that its parent had begun."""

    by_recipient: dict[Recipient, Sent]  # This never changes, as tasks share it.
    others: Sent

    def add(self, recipient: Recipient) -> _TaskSends:
        """Return these sends, with a `Sent` for a recipient that no other task has."""
        earlier = self.by_recipient.get(recipient, self.others)
        if earlier.in_flight:
            return self
        by_recipient = self.by_recipient.copy()
        by_recipient.pop(recipient, None)
        by_recipient[recipient] = Sent(earlier.until)
        if len(by_recipient) > _RECIPIENTS_MAX:
            oldest = by_recipient.pop(next(iter(by_recipient)))
            oldest.merged_into = self.others
            self.others.note(oldest.until)
        return _TaskSends(by_recipient, self.others)


_task_sends: ContextVar[_TaskSends | None] = ContextVar("holon_sends", default=None)


def begin_send(recipient: Recipient) -> Callable[[float], None]:
    """Note that the running task sends. Call the result with the message's time when it ends."""
    sends = (_task_sends.get() or _TaskSends({}, Sent())).add(recipient)
    _task_sends.set(sends)
    names_with_sends.add(recipient[0])
    sent = sends.by_recipient[recipient]
    sent.in_flight += 1

    def end_send(sent_at: float) -> None:
        sent.in_flight -= 1
        sent.note(sent_at)
        if len(_recent) >= _REMEMBERED_MAX:
            _recent.clear()
        _recent[recipient] = True

    return end_send


@contextmanager
def isolate_sends() -> Iterator[None]:
    """Hide the earlier sends of this process from a simulation, which they would make differ."""
    names = names_with_sends.copy()
    recent = _recent.copy()
    names_with_sends.clear()
    _recent.clear()
    token = _task_sends.set(None)
    try:
        yield
    finally:
        _task_sends.reset(token)
        names_with_sends.update(names)
        _recent.clear()
        _recent.update(recent)


def _find_open_sends(ref: KeyRef) -> Sent | None:
    """Return the sends of the running task that an ask of a key has to wait for."""
    sends = _task_sends.get()
    if sends is None:
        return None
    recipient = (ref._router.name, ref._key)
    sent = sends.by_recipient.get(recipient, sends.others)
    is_open = sent.until and (recipient, id(ref._router)) not in sent.followed
    return sent if is_open else None


def has_open_sends(ref: KeyRef) -> bool:
    """Return whether `follow_sends` would wait for a send of the running task."""
    return _find_open_sends(ref) is not None


async def follow_sends(ref: KeyRef, message: object, timeout: Any) -> Any:
    """Wait for the sends that an ask comes after, and return what is left of its timeout."""
    if isinstance(message, UntracedMessage | ListStates):
        return timeout  # Holon's own requests keep no order.
    recipient = (ref._router.name, ref._key)
    sent = _find_open_sends(ref)
    is_recent = _recent.pop(recipient, False)
    if sent is None:
        if not is_recent:
            return timeout
        return await _await_sends(ref, math.inf, message, timeout, is_brief=True)
    count = sent.count
    timeout = await _await_sends(ref, sent.until, message, timeout)
    if sent.count == count and len(sent.followed) < _REMEMBERED_MAX:
        sent.followed.add((recipient, id(ref._router)))
    return timeout


async def _await_sends(
    ref: KeyRef, until: float, message: object, timeout: Any, *, is_brief: bool = False
) -> Any:
    """Like `follow_sends`, for the stored messages up to a time. Raises as the ask itself would."""
    limit = ref._get_default_limit() if timeout is None else timeout
    if type(limit) in DURATION_TYPES:
        limit = parse_timeout(limit)
    is_extensible = type(limit) is ExtensibleLimit
    limit_s = limit.seconds if is_extensible else limit
    clock = (ref.system._loop or asyncio.get_running_loop()).time
    deadline = clock() + limit_s
    job = message.job if type(message) is AskWithId else None
    next_until: float | None = until
    while True:
        now = clock()
        left_s = (limit.extend(deadline, now) if is_extensible else deadline) - now
        time_left = None if is_extensible else max(left_s, _LAST_ATTEMPT_S)
        if next_until is None or (is_brief and left_s < limit_s / 2):
            return time_left
        try:
            if left_s <= 0:
                raise AskTimeout(ref.address, AwaitSends.__name__, limit_s, 0, "")
            next_until = await ref.ask(AwaitSends(next_until, job, is_brief), time_left)
        except AskTimeout as error:
            doing = "the caller's earlier sends come first"
            doing = f"{doing}; {error.doing}" if error.doing else doing
            raise AskTimeout(
                ref.address, type(message).__name__, limit_s, error.depth, doing
            ) from None
