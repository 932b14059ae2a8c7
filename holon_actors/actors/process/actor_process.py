"""The process of a process actor, as the actor's system sees it, from start to end.

A process ends in an orderly way, after GONE with the reason, or it dies. The fork server reports a
death at once. Everything awaited from the process then fails: a start, a message, a hook.
"""

from __future__ import annotations

import asyncio
import os
import pickle
import signal
import socket
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from holon_transports import Buffer, CodecError

from holon_actors.actors.kernel.asks.reject import reject
from holon_actors.actors.kernel.lifecycle import transitions
from holon_actors.actors.kernel.lifecycle.shutdown_limit import GRACE_S
from holon_actors.actors.kernel.lifecycle.termination import release_callers
from holon_actors.actors.kernel.mailbox import OwnSource
from holon_actors.actors.kernel.reasons import CODEC, KILLED
from holon_actors.actors.kernel.signals import Terminated
from holon_actors.actors.process import _protocol
from holon_actors.actors.process.errors import ProcessDied, ProcessStartError
from holon_actors.actors.process.forkserver import ForkServer
from holon_actors.actors.process.pickling import packed_error, packed_event, unpacked_error
from holon_actors.actors.process.pipe import Pipe
from holon_actors.actors.process.rpc import Handler, RpcConnection
from holon_actors.interprocess.log_records import Levels, LevelWatch
from holon_actors.interprocess.processes import import_path
from holon_actors.trace_context import TraceContext, current_trace

if TYPE_CHECKING:
    from holon_actors.actors.kernel.events import ActorEvent, Subscription
    from holon_actors.actors.process.cell import ProcessCell


# Bits for the actors that one process spawns, and for the processes that an actor has had. With
# more than that, uids could collide with those of other actors.
_UIDS_BITS = 24
_STARTS_BITS = 24
# What an actor may read of its system. Keys stay in the system's process.
_OF_SYSTEM = (
    "name",
    "endpoint",
    "labels",
    "bind",
    "advertise",
    "insecure",
    "links",
    "heartbeat",
    "ask_timeout",
    "slow_handler",
    "max_actors",
)

# The time that a killed actor has for its last `finally` blocks and hooks, before TERM and then
# KILL.
_CANCEL_S = 0.5
_TERM_S = 0.5
# From GONE to the end of the process.
_EXIT_S = 2.0

_COUNTERS = Path("/proc/vmstat")


def packed_settings(cell: ProcessCell, log_levels: Levels | None) -> bytes:
    """Return the settings for another process of an actor, pickled."""
    settings = {
        "spawn_spec": cell.spawn_spec,
        "variables": cell.next_variables(),
        "address": str(cell.address),
        "parent": str(cell._parent_ref().address),
        "is_guest": cell.is_guest,
        "uid_base": ((cell.uid << _STARTS_BITS) + cell.next_start()) << _UIDS_BITS,
        "system": {name: getattr(cell.system, name) for name in _OF_SYSTEM},
        "path": import_path(),
        "environ": dict(os.environ),
        "folder": _working_directory(),
        "log_levels": log_levels,
    }
    return pickle.dumps(settings)


def _working_directory() -> str | None:
    try:
        return str(Path.cwd())
    except OSError:  # it has been removed
        return None


# Serves an actor's process: makes the calls of `self.system`, and sends events of the system.
#
# If the process belongs to an actor in another process, the calls are passed on from there.


class SystemCalls:
    """Handles the calls of one process, and sends it the events that it has subscribed to."""

    def __init__(self, rpc: RpcConnection) -> None:
        self._rpc = rpc
        self._subscription: Subscription | None = None
        self.handlers: dict[int, Handler] = {
            _protocol.CALL: self._on_call,
            _protocol.SUBSCRIBE: self._on_subscribe,
        }

    def close(self) -> None:
        """End the subscription, as the process has ended."""
        if self._subscription is not None:
            self._subscription.cancel()
            self._subscription = None

    def _on_call(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        call = self._rpc.system._processes.call
        self._rpc.serve(item[1], call(item[2], self._rpc.value(item, buffers)))

    def _on_subscribe(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        types = pickle.loads(self._rpc.value(item, buffers))  # noqa: S301  # as above
        self.close()
        if types:
            self._subscription = self._rpc.system.events.subscribe(types, self._send_event)

    def _send_event(self, event: ActorEvent) -> None:
        if not self._rpc.is_full:
            self._rpc.send_item((_protocol.EVENT,), packed_event(event))


class ActorProcess:
    """The process of a process actor, from start to end. Must be created on the event loop's
    thread; `start` starts the process.
    """

    def __init__(self, cell: ProcessCell) -> None:
        system = cell.system
        self._cell = cell
        self._system = system
        self._forkserver: ForkServer | None = None
        self._token = 0
        self.pid: int | None = None
        self.built = False  # the actor's constructor has succeeded
        self._has_started = False  # the `started` or `restarted` hook has succeeded
        self.starts_children = False  # it is a `Supervisor` whose children are not ready
        self.has_pipes = False
        self.actors: dict[str, int] = {}  # the uids of those below its own, by path
        self.ended = False
        self._killed = False
        self._is_cancelled = False  # CANCEL was sent
        self._is_handler_overdue = False  # it was cancelled at its time limit, and still runs
        self._end_awaited = False  # `_until_gone` awaits the end
        self._failure: BaseException | None = None  # the last error of the actor
        self._protocol_error: Exception | None = None
        # The error of GONE, or None for an orderly end.
        self._exit_errors: list[BaseException | None] = []
        self._started: asyncio.Future[None] = system.loop.create_future()
        self._gone: asyncio.Future[None] = system.loop.create_future()
        # Resolved when the present message is handled.
        self._handling: asyncio.Future[bool] | None = None
        self._number = 0
        self._generation = cell.generation
        self._timers: dict[int, OwnSource] = {}  # the periodic ones, by their number
        self._span: TraceContext | None = None  # of the present message
        self._memory_kills = OomKills()
        self._log_levels = LevelWatch()
        self._timer: asyncio.TimerHandle | None = None
        ours, self._theirs = socket.socketpair()
        make = system._context.copy().run
        self._pipe: Pipe = make(self._make_pipe, ours)
        self.rpc = RpcConnection(system, system.ref, self._pipe)
        self.rpc.served_cell = cell
        self._calls = SystemCalls(self.rpc)
        self.rpc.handlers.update(
            {
                _protocol.READY: self._on_ready,
                _protocol.CHILDREN_READY: self._on_children_ready,
                _protocol.DONE: self._on_done,
                _protocol.OWN: self._on_own,
                _protocol.PIPES: self._on_pipes,
                _protocol.BELOW: self._on_below,
                _protocol.STASH: self._on_stash,
                _protocol.UNSTASH: self._on_unstash,
                _protocol.FAILED: self._on_failed,
                _protocol.STOPPING: self._on_stopping,
                _protocol.GONE: self._on_gone,
                _protocol.DEAD_LETTER: self._on_dead_letter,
                _protocol.LOGGED: self._on_logged,
                **self._calls.handlers,
                _protocol.OWN_ENDED: self._on_own_ended,
                _protocol.WATCH: self._on_watch,
                _protocol.UNWATCH: self._on_unwatch,
            }
        )

    def _make_pipe(self, ours: socket.socket) -> Pipe:
        loop = self._system.loop
        return Pipe(loop, ours, self._received, self._pipe_ended, waits=False)

    # --- requests of the proxy ---

    async def start(self, error: BaseException | None) -> None:
        """Start the process, and wait until its actor has started, or restarted after `error`.
        Raises the error of the actor's constructor or hook, `ProcessStartError` or `ProcessDied`.
        """
        processes = self._system._processes
        try:
            self._forkserver = processes.forkserver()
            self._token = self._forkserver.begin(self, self._theirs)
        except OSError as broken:
            self.process_unstarted(str(broken))
        else:
            self._pipe.send([packed_settings(self._cell, self._log_levels.changed())])
            self.rpc.send_item((_protocol.START,), None if error is None else packed_error(error))
        try:
            await self._started
        except asyncio.CancelledError:
            self.kill()
            raise
        except Exception:
            if not self.built:
                await self._until_gone()
            raise

    def send_log_levels(self) -> None:
        """Have the process use the present levels of the loggers, if they have changed."""
        levels = self._log_levels.changed()
        if levels is not None:
            self.rpc.send_item((_protocol.LOG_LEVELS,), pickle.dumps(levels))

    async def handled(self, number: int) -> bool:
        """Wait until a message is handled. Returns False if its handler was not started, and the
        message must be put back. Raises the error of the handler, or `ProcessDied`.
        """
        self._number = number
        self._span = current_trace.get()
        turn: asyncio.Future[bool] = self._system.loop.create_future()
        self._handling = turn
        try:
            return await turn
        except asyncio.CancelledError:
            if turn.done() and not turn.cancelled():
                turn.exception()  # the result is not needed any more
            if self._cell.is_cancelled_to_end():
                self._cancel_overdue(is_running=turn.cancelled())
            else:
                self._cancel()
            raise
        finally:
            self._handling = self._span = None

    def withdraw_ask(self, number: int) -> None:
        """Expect no reply from this process to a message that will be handled again."""
        pending: Any = self.rpc.requests.pop(number, None)
        if pending is not None:
            pending.withdraw()

    def resume(self) -> None:
        """Resume the actor as it is, after a failure."""
        self.rpc.send_item((_protocol.RESUME,))

    async def retire(self, error: BaseException) -> None:
        """End the process, as a new one will replace it. Raises the error of the actor's hook."""
        if not self.ended:
            self.rpc.reject_vain_requests()  # those of its children
            own = error is self._failure
            self.rpc.send_item((_protocol.RETIRE,), None if own else packed_error(error))
        await self._until_gone()

    async def finish(self, *, killed: bool) -> None:
        """Stop the actor, and then end the process. Raises the error of the actor's hook."""
        release_callers(self._cell)  # its children may be among them
        self.rpc.reject_vain_requests()
        if killed:
            self._cancel()
        else:
            self.rpc.send_item((_protocol.FINISH,))
        await self._until_gone()

    def kill(self) -> None:
        """End the process at once, by SIGKILL."""
        self._killed = True
        self._signal(signal.SIGKILL)

    async def stacks(self) -> str:
        """Return the stacks of all threads of the process, as `faulthandler` writes them, or "" if
        the process does not respond.
        """
        if self._forkserver is None or self.ended:
            return ""
        return await self._forkserver.dump_stacks(self._token)

    async def _until_gone(self) -> None:
        self._end_awaited = True
        try:
            await self._gone
        except asyncio.CancelledError:
            self.kill()
            raise
        if self._exit_errors and self._exit_errors[0] is not None:
            raise self._exit_errors.pop()  # type: ignore[misc]  # it is none that is None

    def _cancel(self) -> None:
        """Cancel the handler and stop the actor. If the process does not react, it gets TERM and
        then KILL.
        """
        if not (self.ended or self._killed or self._is_cancelled):
            self._killed = self._is_cancelled = True
            self.rpc.send_item((_protocol.CANCEL,))
            self._later(_CANCEL_S, self._terminate)

    def _cancel_overdue(self, *, is_running: bool) -> None:
        """Cancel a handler whose shutdown time is over. If it reacts, the process stays for the
        last hook, which has its own time.
        """
        if self.ended or self._killed:
            return
        self._is_cancelled = self._cell.stop_reason == KILLED
        self.rpc.send_item((_protocol.CANCEL if self._is_cancelled else _protocol.INTERRUPT,))
        if is_running:
            self._is_handler_overdue = True
            self._later(GRACE_S, self._terminate)

    def _handler_finished(self) -> None:
        if self._is_handler_overdue and not self._killed and self._timer is not None:
            self._timer.cancel()
        self._is_handler_overdue = False

    def _terminate(self) -> None:
        self._killed = True
        self._signal(signal.SIGTERM)
        self._later(_TERM_S, self.kill)

    def _later(self, delay_s: float, action: Callable[[], None]) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._system.loop.call_later(delay_s, action)

    def _signal(self, number: signal.Signals) -> None:
        if self._forkserver is not None and not self.ended:
            self._forkserver.end(self._token, number)

    # --- reports of the fork server ---

    def process_started(self, pid: int) -> None:
        """See `ProcessOwner`."""
        self.pid = pid
        if self._killed and self._timer is None:  # `kill` was called before the process existed
            self.kill()

    def process_unstarted(self, reason: str) -> None:
        """See `ProcessOwner`."""
        self._theirs.close()
        self._over(ProcessStartError(self._cell.address, reason))

    def process_ended(self, exit_code: int | None) -> None:
        """See `ProcessOwner`."""
        while self._pipe.read():  # its last items
            pass
        self._receive_logs()
        if self.pid is None:
            self.process_unstarted("the fork server has exited")
            return
        short = exit_code == -signal.SIGKILL and self._memory_kills.happened()
        died = ProcessDied(self._cell.address, self.pid, exit_code, short)
        died.__cause__ = self._protocol_error
        self._over(died)

    def _over(self, error: BaseException) -> None:
        self.ended = True
        for path in tuple(self.actors):
            self._note_actor(path, None)
        self._log_levels.close()
        if self._timer is not None:
            self._timer.cancel()
        self._pipe.close()
        self._calls.close()
        expected = bool(self._exit_errors) or self._killed
        cell = self._cell
        stopped = cell._restarted_error() if cell.stop_reason is None else cell._ended_error()
        self.rpc.end(stopped if expected else error)
        if not expected and self._end_awaited:
            self._exit_errors.append(error)
        reject(self._started, error)
        if not self._gone.done():
            self._gone.set_result(None)
        if not expected:
            self._died(error)

    def _died(self, error: BaseException) -> None:
        cell = self._cell
        if cell.child is self and not self._end_awaited:
            cell.lose_instance()
        if self._handling is not None and not self._handling.done():
            self._handling.set_exception(error)
        elif cell.child is self and self._has_started and not self._end_awaited:
            cell.fail_aside(error)

    # --- items of the process ---

    def _receive_logs(self) -> None:
        if self._forkserver is not None:
            self._forkserver.logs.receive()

    def _on_logged(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        self._receive_logs()

    def _received(self, frames: list[Buffer]) -> None:
        token = None if self._span is None else current_trace.set(self._span)
        try:
            self.rpc.received(frames)
        except Exception as error:  # noqa: BLE001  # whatever malformed items cause
            # The memory of the process may be corrupt, so the process is killed.
            self._protocol_error = error
            self._signal(signal.SIGKILL)
        finally:
            if token is not None:
                current_trace.reset(token)

    def _pipe_ended(self) -> None:
        """Process the end of the pipe. A dying process keeps its own exit code. A process that has
        only closed its end is killed.
        """
        if self._pipe.broken is not None:
            self._protocol_error = self._pipe.broken
        if not self._exit_errors:
            self._signal(signal.SIGKILL)

    def _on_ready(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        self.built = True
        self.starts_children = not item[1]
        if not self._started.done():
            self._has_started = True
            self._started.set_result(None)

    def _on_children_ready(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        self.starts_children = False
        self._cell.note_readiness()

    def _on_done(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        self._handler_finished()
        turn = self._handling
        if turn is None or turn.done() or item[1] != self._number:
            return
        packed = self.rpc.value(item, buffers)
        if packed is None:
            turn.set_result(True)
        else:
            self._failure = unpacked_error(packed)
            turn.set_exception(self._failure)

    def _on_stash(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        if self._handling is not None and not self._handling.done() and item[1] == self._number:
            self.withdraw_ask(self._number)
            self._cell.put_aside()

    def _on_own(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        try:
            message = self.rpc.value(item, buffers)
        except CodecError as error:
            self._system.dead_letter(error, self._cell, self._cell, CODEC)
            return
        source = OwnSource(self._generation)
        if number := item[1]:
            self._timers = {key: each for key, each in self._timers.items() if each.is_queued}
            source = self._timers.setdefault(number, source)
        self._cell._post_own(message, source)

    def _on_pipes(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        self.has_pipes = item[1]

    def _on_below(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        self._note_actor(item[1], self.rpc.value(item, buffers))

    def _note_actor(self, path: str, uid: int | None) -> None:
        if uid is None:
            self.actors.pop(path, None)
        else:
            self.actors[path] = uid
        self._cell.system._processes.report_actor(path, uid)

    def _on_unstash(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        self._cell._unstash()

    def _on_failed(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        self._failure = error = unpacked_error(self.rpc.value(item, buffers))
        self.built = item[1]
        if not self._started.done():
            self._started.set_exception(error)
            return
        self._interrupt()
        self._cell.fail_aside(error)

    def _on_stopping(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        self._interrupt()
        transitions.request_stop(self._cell)

    def _interrupt(self) -> None:
        """Note that the handler of the present message was not started, and will not be."""
        self._handler_finished()
        if self._handling is not None and not self._handling.done():
            self._handling.set_result(False)

    def _on_gone(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        packed = self.rpc.value(item, buffers)
        self._exit_errors.append(None if packed is None else unpacked_error(packed))
        self._later(_EXIT_S, self.kill)

    def _on_dead_letter(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        _, source, target, reason, _, _ = item
        ref_or_none = self.rpc.ref_or_none
        recipient = ref_or_none(target)
        assert recipient is not None
        message = self.rpc.value(item, buffers)
        self._system.dead_letter(message, ref_or_none(source), recipient, reason)

    def _on_own_ended(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        ref = self.rpc.ref_of(item[1])
        self._cell.note_watch(ref)
        self._cell._signal(Terminated(ref, item[2]), ref)

    def _on_watch(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        if item[2]:
            self.rpc.watches.handlers[_protocol.WATCH](item, buffers)
        else:
            self._cell._watch(self.rpc.ref_of(item[1]))

    def _on_unwatch(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        if item[1]:
            self.rpc.watches.handlers[_protocol.UNWATCH](item, buffers)
        else:
            self._cell._unwatch(self.rpc.ref_of(item[2]))


class OomKills:
    """A counter of the processes on this machine that the kernel has killed for want of memory,
    since the creation of this object.
    """

    __slots__ = ("_before", "_counters")

    def __init__(self, counters: Path = _COUNTERS) -> None:
        self._counters = counters
        self._before = self._count()

    def happened(self) -> bool:
        """Return True if a process was killed for want of memory. False if the kernel does not
        report it; Linux does.
        """
        now = self._count()
        return self._before is not None and now is not None and now > self._before

    def _count(self) -> int | None:
        try:
            for line in self._counters.read_text().splitlines():
                name, _, value = line.partition(" ")
                if name == "oom_kill":
                    return int(value)
        except (OSError, ValueError):
            pass  # another operating system, or no permission
        return None
