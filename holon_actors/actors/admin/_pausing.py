"""Lets a client pause an actor, read its mailbox, and step through its messages.

`pause_messages` defines the requests, and `kernel.inspection.holding` does the pausing. A client
may disappear, so each pause has a timer that resumes the actor. Every request about the actor
restarts that timer.

A *step* lets a paused actor handle exactly one message. A *cell* is the kernel's object for one
actor.
"""

from __future__ import annotations

import asyncio
from itertools import chain, islice
from typing import TYPE_CHECKING, Any

from holon_actors.actors.admin._plain import TooLarge, in_words, plain
from holon_actors.actors.admin._queries import QueryHandler, not_found
from holon_actors.actors.admin.messages import Done, Refused
from holon_actors.actors.admin.pause_messages import (
    MailboxPage,
    PauseActor,
    ReadMailbox,
    ResumeActor,
    StepActor,
    Stepped,
    UnreadMessage,
)
from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.events import ActorFailed
from holon_actors.actors.kernel.inspection.backlog import current_message, doing, unread_items
from holon_actors.actors.kernel.inspection.holding import (
    can_step,
    choose_for_step,
    hold,
    is_held,
    let_go,
    mailboxes_of,
)
from holon_actors.actors.kernel.mailbox import is_marker, opened

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem


PAUSING = (PauseActor, ResumeActor, ReadMailbox, StepActor)

_LIMIT_MAX = 1_000  # The most unread messages that one reply lists.
_LONGEST_S = 24 * 3600.0  # The longest pause that a client may request.
_LOOK_S = 0.005  # No event reports the end of a handler, so a step polls this often.


class Pausing:
    """The actors that clients have paused."""

    def __init__(self, system: ActorSystem, queries: QueryHandler) -> None:
        self._system = system
        self._queries = queries
        # For each paused actor, the length of its pause, and the timer that ends it.
        self._paused: dict[Cell, tuple[float, asyncio.TimerHandle]] = {}

    async def answer(self, request: Any) -> Any:
        """Return the reply to one of the requests in `PAUSING`."""
        cell = self._queries.find(request.path)
        if cell is None:
            return not_found(request.path)
        self._renew(cell)
        match request:
            case ReadMailbox(limit=limit, with_content=with_content):
                return _mailbox(cell, max(0, min(limit, _LIMIT_MAX)), with_content)
            case ResumeActor():
                self._resume(cell)
                return Done()
            case PauseActor(for_s=for_s):
                return self._pause(cell, for_s)
            case StepActor(timeout_s=timeout_s):
                return await self._step(cell, timeout_s)

    def close(self) -> None:
        """Resume all actors."""
        for cell in tuple(self._paused):
            self._resume(cell)

    def _pause(self, cell: Cell, for_s: float) -> Any:
        if cell.path.startswith("/system/"):
            return Refused(
                "rejected", "ConfigError", f"{cell.path} belongs to the system and cannot be paused"
            )
        if not 0 < for_s <= _LONGEST_S:
            text = f"a pause of {for_s:g} s: must be between 0 and {_LONGEST_S:g} s"
            return Refused("rejected", "ConfigError", text)
        self._end_timer(cell)
        hold(cell)
        self._paused[cell] = for_s, self._system.loop.call_later(for_s, self._resume, cell)
        return _mailbox(cell, _LIMIT_MAX, with_content=False)

    def _resume(self, cell: Cell) -> None:
        if self._end_timer(cell):
            let_go(cell)

    def _renew(self, cell: Cell) -> None:
        """Restart the timer of the actor's pause, if it is paused."""
        if cell in self._paused:
            for_s, _ = self._paused[cell]
            self._end_timer(cell)
            self._paused[cell] = for_s, self._system.loop.call_later(for_s, self._resume, cell)

    def _end_timer(self, cell: Cell) -> bool:
        """Forget a pause. Returns whether there was one."""
        if cell not in self._paused:
            return False
        _, timer = self._paused.pop(cell)
        timer.cancel()
        return True

    async def _step(self, cell: Cell, timeout_s: float) -> Any:
        """Let a paused actor handle one message, and return `Stepped` or `Refused`."""
        if not is_held(cell):
            return Refused("rejected", "ConfigError", f"{cell.path} is not paused")
        mailboxes = mailboxes_of(cell)
        cell = choose_for_step(cell)
        until = self._system.clock() + timeout_s
        if not await self._is_free(cell, until):
            return Refused("timeout", "TimeoutError", f"{cell.path} is {doing(cell)}")
        failures: list[ActorFailed] = []
        listening = self._system.events.subscribe(ActorFailed, failures.append)
        try:
            taken = cell.handle_next()
            ended = await self._is_free(cell, until)
        finally:
            listening.cancel()
        if taken is None:
            return Stepped(None, "handled", 0)
        errors = [failure.error for failure in failures if failure.ref is cell]
        if errors:
            outcome = f"failed {type(errors[0]).__name__}: {errors[0]}"
        elif ended:
            outcome = "handled"
        else:
            outcome = "running"
        left = sum(mailbox.depth for mailbox in mailboxes)
        return Stepped(in_words(taken), outcome, left)

    async def _is_free(self, cell: Cell, until: float) -> bool:
        """Wait until the actor can take a step. Return False if it is still busy at `until`."""
        while cell.is_alive and not can_step(cell):
            if self._system.clock() >= until:
                return False
            await asyncio.sleep(_LOOK_S)
        return True


def _mailbox(cell: Cell, limit: int, with_content: bool) -> MailboxPage:
    current = current_message(cell)
    mailboxes = mailboxes_of(cell)
    unread = chain.from_iterable(map(unread_items, mailboxes))
    return MailboxPage(
        path=cell.path,
        paused=is_held(cell),
        total=sum(mailbox.depth for mailbox in mailboxes),
        current=None if current is None else type(current).__name__,
        messages=[_unread(item, with_content) for item in islice(unread, limit)],
    )


def _unread(item: Any, with_content: bool) -> UnreadMessage:
    message, sender, reply = opened(item)[:3]
    if is_marker(item):
        verb = "signal"
    elif reply is None:
        verb = "tell"
    else:
        verb = "ask"
    sender_path = "-" if sender is None else sender.path
    text = in_words(message)
    content = _content(message) if with_content else None
    return UnreadMessage(verb=verb, sender=sender_path, text=text, content=content)


def _content(message: Any) -> Any:
    try:
        return plain(message, "operator")
    except TooLarge as error:  # The other messages can still be shown.
        return f"<{error}>"
