"""The cell of an actor whose code runs on another node, and which keeps many messages in flight.

Waiting for each message to be handled would cost a round trip per message. So this cell passes
messages on as long as the connection has free slots, and does not wait for their handlers. A
message is *in flight* from then until the other node reports it as handled.

The *real instance* is the user's object on the other node. The instance here is only a proxy, whose
hooks start and end the real one. `placement.cell` adds the connection.

A *cell* is the kernel's object for one actor, and a *turn* is one run of that actor on the event
loop. This cell always has the flag ELSEWHERE, so the dispatcher leaves each turn to `gated_turn`.
`_flags == ELSEWHERE` means that no other flag keeps it from passing messages on. A *marker* is a
signal of the kernel that waits in the mailbox behind the earlier messages.
"""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.cells.cell_base import CellBase
from holon_actors.actors.kernel.cells.flags import ELSEWHERE
from holon_actors.actors.kernel.cells.proxy_cell import ProxyCell
from holon_actors.actors.kernel.cells.state import State
from holon_actors.actors.kernel.inspection.holding import is_held
from holon_actors.actors.kernel.lifecycle.ordering import is_ready
from holon_actors.actors.kernel.lifecycle.stop_limit import Drain
from holon_actors.actors.kernel.mailbox import Envelope, is_marker, opened
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.signals import Drained


class ForwardingCell(ProxyCell):
    """Passes messages on while there are `free_slots`. A subclass adds the connection."""

    runs_on_loop = False  # The dispatcher starts no traces for this cell.
    runs_elsewhere = True

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        # The task of the hook that waits for the real instance to start.
        self._starter: asyncio.Task[Any] | None = None

    def __eq__(self, other: object) -> bool:
        # In a simulation, the `GuestCell` with the same address is in this process too.
        return ActorRef.__eq__(self, other) if _is_guest(other) else super().__eq__(other)

    __hash__ = ProxyCell.__hash__

    # --- for the subclass to define ---

    @property
    def free_slots(self) -> int:
        """The number of messages that may be passed on now."""
        raise NotImplementedError

    def _pass_on(self, items: Iterator[Any]) -> None:
        """Pass on items of the mailbox. Those that are not taken from `items` stay there."""
        raise NotImplementedError

    def _pass_drain(self) -> None:
        """Have the real instance stop behind the messages that were passed on."""
        raise NotImplementedError

    # --- turns ---

    def construct(self) -> None:
        self.build_instance()
        self.lifecycle.start()

    def _post(self, envelope: Envelope) -> None:
        dispatcher = self._dispatcher
        # If nothing is ahead of the message, it is passed on at once, which saves a turn.
        if (
            self._flags == ELSEWHERE
            and not self._queue
            and dispatcher.on_loop
            and self._dispatcher.tracer is None
            and self.free_slots > 0
            and dispatcher.may_run_now()
        ):
            self._processed += 1
            self._pass_on(iter((envelope,)))
        else:
            super()._post(envelope)

    def gated_turn(self) -> None:
        if self._flags != ELSEWHERE:
            super().gated_turn()
            return
        self._scheduled = False
        free_slots = self.free_slots if self._queue else 0
        if free_slots > 0:
            markers: list[Any] = []
            self._pass_on(self._next_items(free_slots, markers))
            for marker in markers:
                self._reach(marker)
        self._after_messages()
        self._reschedule()

    def _next_items(self, limit: int, markers: list[Any]) -> Iterator[Any]:
        """Take messages out of the mailbox, up to the first marker, which goes to `markers`."""
        queue = self._queue
        for _ in range(limit):
            if not queue or self._flags != ELSEWHERE:
                return
            item = queue.popleft()
            if type(item) is tuple and is_marker(item):
                markers.append(item)
                return
            self._processed += 1
            yield item

    def _reach(self, marker: tuple[Any, ...]) -> None:
        if isinstance(marker[0], Drained):
            self._pass_drain()
        else:
            super()._reach(marker)

    def _can_take_message(self) -> bool:
        return self.free_slots > 0

    def note_capacity(self) -> None:
        """Continue with the mailbox, as `free_slots` may have grown."""
        is_watched = self._rare is not None and self._rare.on_change is not None
        if is_watched or (self._queue and not self._scheduled):
            self._reschedule()

    @property
    def shares_queue(self) -> bool:
        """True for a worker of a pool with one queue."""
        return self._uncommon().on_change is not None

    # --- the mailbox ---

    def put_back_all(self, items: Sequence[Any]) -> None:
        """Put items that were passed on, but not handled, back at the head of the mailbox."""
        if items:
            self.put_back_taken(items)
            on_change = self._uncommon().on_change
            if on_change is not None:
                on_change()

    def leave_reply(self) -> None:
        """Keep the end of the proxy's handler from replying to the current ask."""
        _, _, reply = opened(self._current)
        if reply is not None:
            self.take_over_reply()

    def stop_if_drained(self) -> None:
        """Carry out a pending `stop(drain=True)` while there is no real instance.

        The actor stops only if the mailbox has no message ahead of the `Drained` marker.
        """
        for item in self._queue or ():
            if not is_marker(item):
                return
            if isinstance(item[0], Drained):
                self.lifecycle.request_stop()
                return

    # --- the lifecycle ---

    @contextmanager
    def starting(self) -> Iterator[None]:
        """Mark the wait for the real instance, which a stop or a restart cancels at once."""
        self._starter = asyncio.current_task()
        if self.is_ending:
            self._cancel_start()
        try:
            yield
        finally:
            self._starter = None

    def _cancel_start(self) -> None:
        starter, self._starter = self._starter, None
        if starter is not None:
            starter.cancel()

    def _reject_vain_requests(self) -> None:
        self._cancel_start()

    def restart_group(self) -> Sequence[Cell]:
        """Return this actor and the siblings that restart with it, in start order."""
        return self.failures.strategy.affected(self.failures.list_siblings(), self)

    @property
    def can_restart_now(self) -> bool:
        """True if all actors of `restart_group` run normally, and a restart would stop none."""
        return all(
            is_ready(cell) and not (cell.is_ending or cell.failures.is_temporary or is_held(cell))
            for cell in self.restart_group()
        )

    def allow_for_drain(self, seconds: float) -> None:
        """Give the current instance this time to end, unless it has a `shutdown` of its own."""
        if self._life.is_active:
            self.limit.allow_for_drain(Drain(seconds))

    def fail_at(self, error: BaseException, message: Envelope | None) -> None:
        """Report a failure of the real instance, with the message that caused it, if any."""
        if self._life.is_active:
            self.fail_aside(error, message)
        else:
            self.report_error(error, message)

    def report_error(self, error: BaseException, message: Envelope | None) -> None:
        """Publish an error of a real instance that ends anyway."""
        self.failures.report_late_error(error, None if message is None else message[0])

    def fail_without_instance(self, error: BaseException) -> None:
        """Fail because the real instance is out of reach. RESUME then acts like RESTART."""
        if self._life.is_active:
            self._cancel_start()
            self.lifecycle.note_abandoned_code()
            self.failures.fail(error)
            self._reschedule()

    def restart_for(self, error: BaseException) -> None:
        """Restart without a failure, unless a restart or a stop is due anyway."""
        if self.keeps_instance:
            self.failures.restart(error, None, 0.0)

    def note_state(self, previous: State) -> None:
        state = self.state
        super().note_state(previous)
        if previous is State.FAILED and state is State.RUNNING:
            self._resumed()
        elif state is State.STOPPED:
            self._ended()

    def _resumed(self) -> None:
        """Let the real instance continue after its failure."""
        raise NotImplementedError

    def _ended(self) -> None:
        """Release the real instance. The mailbox still has its messages."""
        raise NotImplementedError


def _is_guest(ref: object) -> bool:
    return isinstance(ref, CellBase) and ref.is_guest
