"""The calls that a member has accepted and must reply to.

A call holds the deferred reply to a client's request until the outcome is known. `PendingCalls`
keeps the calls meanwhile.
"""

from collections.abc import Callable
from typing import TypeAlias

from holon_actors.actors.kernel.reply import DeferredReply
from holon_actors.distributed.consensus.apply.entry_codec import Command, EntryHeader
from holon_actors.distributed.consensus.apply.outcomes import CommandOutcome, Refusal
from holon_actors.distributed.consensus.wire.requests import Answers

MakeReply: TypeAlias = Callable[[list[CommandOutcome]], Answers]


class MemberCall:
    """A call with one outcome, such as a change of members."""

    __slots__ = ("_reply",)

    def __init__(self, reply: DeferredReply | None) -> None:
        self._reply = reply  # None: no caller waits

    def reply(self, outcomes: list[CommandOutcome], make_reply: MakeReply) -> None:
        """Send the outcomes to the caller."""
        if self._reply is not None:
            self._reply.send(make_reply(outcomes))

    def reject(self, reason: str, detail: str, unknown: bool, make_reply: MakeReply) -> None:
        """Send a rejection to the caller. `unknown`: the call may still have had an effect."""
        self.reply([Refusal(reason, detail, unknown)], make_reply)

    def fail(self, error: Exception) -> None:
        """Fail the call, as the member is out of service."""
        if self._reply is not None:
            self._reply.fail(error)


class LogCall(MemberCall):
    """A call that goes through the log. `read` is the decoded content of its entry."""

    __slots__ = ("read",)

    def __init__(
        self, reply: DeferredReply | None, read: tuple[EntryHeader, list[Command]]
    ) -> None:
        super().__init__(reply)
        self.read = read


class ReadCall(MemberCall):
    """Reads of several clients that can all be served once the same index is applied."""

    __slots__ = ("reads",)

    def __init__(self, reads: list[tuple[DeferredReply, list[Command]]]) -> None:
        super().__init__(None)
        self.reads = reads

    def reply(self, outcomes: list[CommandOutcome], make_reply: MakeReply) -> None:
        for reply, _ in self.reads:
            reply.send(make_reply(outcomes))

    def fail(self, error: Exception) -> None:
        for reply, _ in self.reads:
            reply.fail(error)


class WaitingCall(ReadCall):
    """A read waiting for its result until `ends_at`, by the member's clock, or until the client
    withdraws the read with this `number`.
    """

    __slots__ = ("ends_at", "number")

    def __init__(
        self, reply: DeferredReply, commands: list[Command], ends_at: float, number: int
    ) -> None:
        super().__init__([(reply, commands)])
        self.ends_at = ends_at
        self.number = number
