"""The simulated store of durable flows and stored actors.

An operation is a request from the calling node to the node "store", and a response. Both are timers
that belong to no node, so a commit that is on its way is applied also if its caller has crashed.

The link between the two nodes may be *cut*, which loses what is sent, or *held*, which delays it
until the link is released. A `Life` is one node from a start to its crash.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import compress
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.storage.memory_store import Table
from holon_actors.storage.store import Range, Snapshot, StoreFailure, Write, with_joined
from holon_actors.testing._choices.chance import S, chance
from holon_actors.testing._choices.tape import Stream
from holon_actors.testing._loop.life import CRASHED, NODE, Life
from holon_actors.testing._loop.timing import Timing
from holon_actors.testing._run.guard import EPOCH_NS
from holon_actors.testing.delays import Exponential
from holon_actors.testing.network import SimNetwork
from holon_actors.testing.profiles import StoreProfile

_TIMEOUT_NS = 10 * S  # A real store has the same time limit.
# The time between two checks of whether a held link is released.
_HELD_RETRY_NS = S // 10
_HELD_MAX_NS = 60 * S  # A request or a response on a link that is held for longer is lost.
_NOTICED = Exponential(0.5)  # the time until a caller sees that its connection is broken
_LATE = Exponential(2.0)  # from the failure of a late commit to its arrival
_USUAL_DELAY = StoreProfile().delay


def name_node(life: Life | None) -> str:
    """Return the name under which some code calls the store."""
    return "scenario" if life is None else life.node


@dataclass(slots=True)
class _StoreCall:
    node: str
    kind: str  # "read" or "commit"
    run: Callable[[], Any]
    future: asyncio.Future[Any]
    started_ns: int


class SimStore:
    """The store of a simulation, for `DurableEngine(sim.store())`; get it from `Simulation.store`.

    It survives crashes of nodes, and has the true time. On the network it is the node "store", and
    code outside of all nodes calls it as the node "scenario".

    Attributes:
        name: "store".
        profile: Its delays and faults. A scenario may replace it at any time.
        table: Its rows, which a test can read without delays or faults.
        read_count: How many reads the nodes have sent to it.
        commit_count: How many commits the nodes have sent to it. One commit can have many writes.
    """

    name = "store"
    is_listening = True

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        stream: Stream,
        network: SimNetwork,
        profile: StoreProfile,
    ) -> None:
        self.profile = profile
        self.table = Table()
        self.read_count = 0
        self.commit_count = 0
        self._loop = loop
        self._timing = Timing(loop)
        self._stream = stream
        self._network = network
        self._listeners: dict[Callable[[int], None], Life | None] = {}
        self._watchers: list[Callable[[str, Sequence[Write]], object]] = []

    def sql(self, statements: str, *parameters: object) -> list[tuple[Any, ...]]:
        """Run statements of SQLite on the store's tables, and return the rows of the last one.

        The call takes no time, and has no faults. `parameters` are the values for each `?`. Raises
        the errors of `sqlite3`, and `ConfigError` unless the store is from `sim.store(sql=True)`.
        """
        raise ConfigError("sql: this store has no tables; create it with sim.store(sql=True)")

    def watch(self, callback: Callable[[str, Sequence[Write]], object]) -> None:
        """Call `callback(node, writes)` right after each commit, before any node learns of it.

        It gets the name of the committing node, and the writes that were applied. An error of the
        callback fails the run, so it can assert what has to be true of each commit.
        """
        self._watchers.append(callback)

    async def read(self, ranges: Sequence[Range], counted: Sequence[Range] = ()) -> Snapshot:
        """Return the store's time and rows. Raises `StoreFailure`."""

        def run() -> Snapshot:
            return self.table.read(self._clock(), ranges, counted)

        # The read happens later, and the caller may change its lists meanwhile.
        ranges = tuple(ranges)
        counted = tuple(counted)
        self.read_count += 1
        snapshot: Snapshot = await self._call("read", run)
        return snapshot

    async def commit(self, writes: Sequence[Write]) -> Sequence[bool]:
        """Apply each write whose guard holds, and return which were applied. Raises `StoreFailure`,
        after which the writes may have been applied, or may still be.
        """
        batch = tuple(writes)
        node = name_node(NODE.get())
        self.commit_count += 1
        applied: list[bool] = await self._call("commit", lambda: self._commit(node, batch))
        return applied

    def _commit(self, node: str, writes: Sequence[Write]) -> list[bool]:
        applied = self.table.commit(writes)
        applied_writes = with_joined(compress(writes, applied))
        for watcher in self._watchers:
            watcher(node, applied_writes)
        return applied

    def close(self) -> None:
        """Do nothing: other nodes continue to use the store."""

    def listen(self, callback: Callable[[int], None]) -> Callable[[], None]:
        """Call back with the notifications that reach the calling node, until the result is
        called.
        """
        self._listeners[callback] = NODE.get()

        def stop() -> None:
            self._listeners.pop(callback, None)

        return stop

    def notify(self, signals: int) -> None:
        """Wake the engines and clients. A notification is lost, late or repeated three times as
        often as an operation is lost, late or without a response.
        """
        sender = name_node(NODE.get())
        profile = self.profile
        for callback, life in tuple(self._listeners.items()):
            node = name_node(life)
            if life is not None and life.state is CRASHED:
                del self._listeners[callback]
                continue
            is_cut = self._is_cut(sender, self.name) or self._is_cut(self.name, node)
            if is_cut or self._notification_has_fault("loss", profile.loss):
                continue
            for _ in range(1 + self._notification_has_fault("repeated", profile.no_response)):
                delay_ns = self._delay_ns(self.name, node)
                if self._notification_has_fault("late", profile.late):
                    delay_ns += _LATE.draw_ns(self._stream, "notification later")
                self._after(delay_ns, callback, signals)

    def _notification_has_fault(self, fault: str, rate: float) -> bool:
        return chance(self._stream, f"notification {fault}", min(3 * rate, 1.0))

    def _clock(self) -> float:
        return (EPOCH_NS + self._timing.now_ns) / S

    def _is_reachable(self, life: Life | None) -> bool:
        """Return whether the calls of a node are sure to succeed, and soon."""
        profile = self.profile
        node = name_node(life)
        if profile.loss or profile.late or profile.no_response or profile.delay != _USUAL_DELAY:
            return False
        routes = self._network._route(node, self.name), self._network._route(self.name, node)
        return all(
            route.passable and route.link.factor == 1 and not route.link.extra_ns
            for route in routes
        )

    async def _call(self, kind: str, run: Callable[[], Any]) -> Any:
        """Send a request, with the faults of the profile, and wait for its response."""
        node = name_node(NODE.get())
        call = _StoreCall(node, kind, run, self._loop.create_future(), self._timing.now_ns)
        if self._is_cut(node, self.name):
            self._lose(call, "cut off")
        elif chance(self._stream, "store loss", self.profile.loss):
            self._lose(call, "lost")
        elif kind == "commit" and chance(self._stream, "store late", self.profile.late):
            failure_ns = self._lose(call, "late")
            self._after(failure_ns + _LATE.draw_ns(self._stream, "store later"), self._apply, call)
        else:
            self._after(self._delay_ns(node, self.name), self._arrive, call)
        timeout = self._after(_TIMEOUT_NS, self._fail, call, "no response")
        try:
            return await call.future
        finally:
            timeout.cancel()

    def _arrive(self, call: _StoreCall) -> None:
        if self._passes(call, call.node, self.name, self._arrive):
            result = call.run()
            if chance(self._stream, "store no response", self.profile.no_response):
                self._lose(call, "applied without a response")
            else:
                self._after(self._delay_ns(self.name, call.node), self._respond, call, result)

    def _apply(self, call: _StoreCall) -> None:
        """Apply a late commit, whose caller has already got a failure."""
        call.run()
        self._network._report("applied", call.node, self.name, "a late commit")

    def _respond(self, call: _StoreCall, result: Any) -> None:
        passes = self._passes(call, self.name, call.node, self._respond, result)
        if passes and not call.future.done():
            call.future.set_result(result)

    def _passes(
        self, call: _StoreCall, from_: str, to: str, again: Callable[..., None], *args: Any
    ) -> bool:
        """Return True if the link delivers now. If it is held, `again` is called later."""
        now_ns = self._timing.now_ns
        if self._is_cut(from_, to):
            self._lose(call, "cut off")
        elif self._network._route(from_, to).passable:
            return True
        elif now_ns - call.started_ns < _HELD_MAX_NS:
            self._after(_HELD_RETRY_NS, again, call, *args)
        return False

    def _is_cut(self, from_: str, to: str) -> bool:
        return self._network._blocked(from_, to) or self._network._profile_of(from_, to).loss == 1

    def _delay_ns(self, from_: str, to: str) -> int:
        link = self._network._route(from_, to).link
        delay_ns = self.profile.delay.draw_ns(self._stream, "store delay")
        return round(delay_ns * link.factor) + link.extra_ns

    def _lose(self, call: _StoreCall, reason: str) -> int:
        """Let a call fail after a random time, and return that time."""
        self._network._report("dropped", call.node, self.name, f"{call.kind}: {reason}")
        noticed_ns = _NOTICED.draw_ns(self._stream, "store failure")
        self._after(noticed_ns, self._fail, call, "the connection is broken")
        return noticed_ns

    def _fail(self, call: _StoreCall, reason: str) -> None:
        if not call.future.done():
            call.future.set_exception(StoreFailure(f"the simulated store failed: {reason}"))
            call.future.exception()  # retrieved, as the caller may have crashed

    def _after(self, delay_ns: int, callback: Callable[..., None], *args: Any) -> asyncio.Handle:
        timing = self._timing
        return timing.call_at_ns(timing.now_ns + delay_ns, callback, *args, context=timing.neutral)
