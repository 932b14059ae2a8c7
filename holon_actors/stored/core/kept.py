"""The asks and tells that a key *keeps* until their turns are stored, to run them again if need be.

Nothing may leave the first run of such a message while it can still be refused. So its replies, its
error and its tells wait here. They are dropped if the message is *withdrawn* for a second run.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from holon_actors.stored.core.authors import Author
from holon_actors.stored.core.writes import Release


class Kept:
    """A kept message. During its first run, it also stands for the future of its ask.

    Attributes:
        message: A copy, as a handler may change its arguments.
        reply: The future of the ask, or None for a tell.
        author: That of the first run.
    """

    __slots__ = (
        "_answer",
        "_is_released",
        "_tells",
        "author",
        "is_withdrawn",
        "message",
        "reply",
        "sender",
        "trace",
    )

    def __init__(self, message: Any, sender: Any, reply: Any, trace: Any) -> None:
        self.message = message
        self.sender = sender
        self.reply = reply
        self.trace = trace
        self.author = Author(reply, is_repeatable=True)
        self.is_withdrawn = False
        self._is_released = False
        self._tells: list[Release] = []
        self._answer: Callable[[], None] | None = None

    # --- as the future of the ask ---

    def done(self) -> bool:
        """See `asyncio.Future.done`."""
        return self._answer is not None or bool(self.reply.done())

    def set_result(self, value: Any) -> None:
        """See `asyncio.Future.set_result`."""
        self._take_answer(partial(self.reply.set_result, value))

    def set_exception(self, error: BaseException) -> None:
        """See `asyncio.Future.set_exception`."""
        self._take_answer(partial(self.reply.set_exception, error))

    def add_done_callback(self, callback: Callable[[Any], object]) -> None:
        """See `asyncio.Future.add_done_callback`."""
        self.reply.add_done_callback(callback)

    def _take_answer(self, answer: Callable[[], None]) -> None:
        if self._is_released:
            answer()
        else:
            self._answer = answer

    # --- for `KeptMessages` ---

    def _release(self, error: BaseException | None) -> None:
        """The answer has got the error of a lost write by itself, so only the tells get it here."""
        self._is_released = True
        tells = self._tells
        self._tells = []
        for tell in tells:
            tell(error)
        answer = self._answer
        self._answer = None
        if answer is not None and not self.reply.done():
            answer()


class KeptMessages:
    """The kept messages of one loaded key, in their order."""

    __slots__ = ("_kept", "_telling_count")

    def __init__(self) -> None:
        self._kept: dict[Kept, None] = {}
        self._telling_count = 0

    @property
    def holds_tells(self) -> bool:
        """True while a tell of a kept turn waits."""
        return self._telling_count > 0

    def add(self, kept: Kept) -> None:
        """Keep a message whose turn begins."""
        self._kept[kept] = None

    def __contains__(self, kept: object) -> bool:
        return kept in self._kept

    def hold_tell(self, kept: Kept, tell: Release) -> None:
        """Call `tell` when a message is released, ahead of its answer."""
        self._telling_count += not kept._tells
        kept._tells.append(tell)

    def release(self, kept: Kept, error: BaseException | None = None) -> None:
        """Let all of a turn leave, unless it is withdrawn. With an `error`, its write is lost."""
        if kept in self._kept:
            del self._kept[kept]
            self._telling_count -= bool(kept._tells)
            kept.author.is_repeatable = False
            kept._release(error)

    def withdraw_all(self) -> list[Kept]:
        """Return the messages that have to run again. Nothing leaves their first runs."""
        withdrawn = list(self._kept)
        self._kept.clear()
        self._telling_count = 0
        for kept in withdrawn:
            kept.is_withdrawn = True
        return withdrawn


def get_own_reply(reply: Any) -> Any:
    """Return the future of an ask. One that comes back from the stash may have been kept."""
    return reply.reply if type(reply) is Kept else reply
