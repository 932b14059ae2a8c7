"""Batches of client calls sent to the group together, and the state of a batch. Pure but for the
futures awaited by the callers.
"""

from __future__ import annotations

import asyncio
from math import inf
from typing import Any

from holon_transports.codec import Encoder

from holon_actors.distributed.consensus.apply.entry_codec import CommandPacker
from holon_actors.distributed.consensus.apply.outcomes import Outcome

__all__ = ["Batch", "ClientCall"]


class ClientCall:
    """A command or read, and the future awaited by its caller. The call expires at `ends_at`, by
    the loop's clock.
    """

    __slots__ = ("answer", "batch", "ends_at", "sequence")

    def __init__(self, sequence: int, batch: Batch, answer: asyncio.Future[Outcome]) -> None:
        self.sequence = sequence
        self.batch = batch
        self.answer = answer
        self.ends_at = inf


class Batch:
    """Calls in the order of their numbers.

    - `asking`: the batch is on its way to a member, or a member is working on it.
    - `maybe`: a member may have received the batch in an earlier attempt.
    - `reason`: why the last attempt failed.
    - `left_out`: the numbers of calls given up by their callers.
    - `session`: the session in which the batch was last sent.
    - `ends_at`: when the last caller stops waiting, by the loop's clock; infinite if not known.
    - `encoder` encodes the body.
    """

    __slots__ = (
        "_data",
        "asking",
        "body",
        "calls",
        "ends_at",
        "left_out",
        "maybe",
        "reason",
        "session",
    )

    def __init__(self, size_max: int, encoder: Encoder | None = None) -> None:
        self.body = CommandPacker(size_max, encoder)
        self.calls: list[ClientCall] = []
        self.left_out: list[int] = []
        self.asking = False
        self.ends_at = inf
        self.maybe = False
        self.session = 0
        self.reason = "the request has not been sent yet"
        self._data: bytes | None = None

    def add(self, sequence: int, value: Any, answer: asyncio.Future[Outcome]) -> ClientCall | None:
        """Add a call. Returns None if the batch has no room for it. Raises what `CommandPacker.add`
        does.
        """
        assert self._data is None, "the batch is in flight"
        if not self.body.add(sequence, value):
            return None
        call = ClientCall(sequence, self, answer)
        self.calls.append(call)
        return call

    @property
    def first(self) -> int:
        """The lowest number of a call in the batch."""
        return self.calls[0].sequence

    @property
    def waited_for(self) -> bool:
        """True while at least one caller waits."""
        return len(self.left_out) < len(self.calls) and any(
            not call.answer.done() for call in self.calls
        )

    def data(self) -> bytes:
        """Return the encoded body. From then on the batch accepts no more calls."""
        if self._data is None:
            self._data = self.body.data()
        return self._data

    def missed(self, reason: str, maybe: bool) -> None:
        """Record a failed attempt. `maybe`: the member may have received the batch all the same."""
        self.reason = reason
        self.maybe = self.maybe or maybe

    def give_up(self, call: ClientCall) -> None:
        """Leave a call out after its caller has given up, so that the group does not apply the
        command later.
        """
        self.left_out.append(call.sequence)

    def answer(self, outcomes: list[Outcome]) -> None:
        """Set the outcomes of the calls."""
        for call, outcome in zip(self.calls, outcomes, strict=True):
            if not call.answer.done():
                call.answer.set_result(outcome)

    def fail(self, error: Exception) -> None:
        """Fail the calls without an outcome."""
        for call in self.calls:
            if not call.answer.done():
                call.answer.set_exception(error)
