"""The actor `/system/admin`, which handles the requests of attached clients.

Queries cost the other actors nothing. Requests that take time, such as a walk over many actors or a
delivery, run in tasks while the actor handles the next request. The reply to each request is
a value, in the worst case `Refused`; no request makes the actor fail.

An *attached client* is a tool such as `holon attach` or the dashboard. A *trace* records the
messages of some actors, for `holon trace`.
"""

import logging
from collections.abc import Coroutine
from typing import Any

from holon_actors.actors.admin import _control, messages
from holon_actors.actors.admin._history import EventHistory
from holon_actors.actors.admin._live_view import LIVE, LiveView
from holon_actors.actors.admin._local_server import LocalServer
from holon_actors.actors.admin._pausing import PAUSING, Pausing
from holon_actors.actors.admin._processes import pass_on
from holon_actors.actors.admin._queries import QueryHandler, not_found
from holon_actors.actors.admin._trace_buffer import TraceBuffer
from holon_actors.actors.admin._tracing import ActiveTraces
from holon_actors.actors.errors import AlreadyReplied
from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.kernel.reasons import UNHANDLED
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.reply import DeferredReply
from holon_actors.actors.runtime_folder import RuntimeFolderRefused

_RUNNING_MAX = 256  # The most requests that may run in tasks at once.
_TRACES_MAX = 16
_SWEEP_S = 2.0  # The time between two checks for traces that no client reads.
# The requests about the actor at a `path`, which may live in the process of a process actor.
_BY_PATH = (
    messages.ListActors,
    messages.Inspect,
    messages.Deliver,
    messages.StopActor,
    messages.StartTrace,
    *PAUSING,
)

_logger = logging.getLogger("holon_actors")


class _Sweep:
    """A timer message: end the traces that no client reads."""


class Admin(Actor):
    """Handles the requests in `messages`. With `local`, also at a local socket."""

    def __init__(self, local: bool) -> None:
        self._history = EventHistory(self.system.clock, self.system.heartbeat)
        self._queries = QueryHandler(self.system, self._history)
        self._live = LiveView(self.system, self._queries, self._history, keep_log=local)
        self._pausing = Pausing(self.system, self._queries)
        self._tracer = ActiveTraces(self.system)
        self._trace_number = 0
        self._running = 0  # The number of requests that are running in tasks.
        self._subscription = self._history.listen(self.system)
        self._server: LocalServer | None = None
        # This is not left to `started`, as clients may attach as soon as the system has started.
        if local:
            try:
                self._open()
            except (OSError, RuntimeFolderRefused) as error:
                # The program runs on without the socket, and local clients cannot attach.
                _logger.warning("%s cannot be attached to: %s", self.system.name, error)

    def _open(self) -> None:
        system = self.system
        self._server = LocalServer(
            system.name,
            system.endpoint,
            system.loop,
            self._respond_local,
            self._live.respond_blocked,
        )

    async def stopped(self) -> None:
        for trace in self._tracer.traces:
            self._tracer.end(trace)
        self._subscription.cancel()
        self._live.close()
        self._pausing.close()
        if self._server is not None:
            await self._server.close()

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> Any:
        try:
            if isinstance(message, _BY_PATH):
                process = self._queries.process_above(message.path)
                if process:
                    return self._run(pass_on(process, message))
            return self._handle_request(message, sender)
        except Exception as error:  # noqa: BLE001  # A bug here must end only this request.
            return _control.refusal(error)

    def _handle_request(self, message: Any, sender: ActorRef[Any] | None) -> Any:
        match message:
            case messages.ListActors():
                return self._run(self._queries.list_actors(message))
            case messages.Inspect(path=path):
                return self._run(self._queries.inspect(path))
            case messages.Deliver():
                return self._run(_control.deliver(self.system, self._queries, message))
            case messages.StopActor():
                return self._run(_control.stop(self._queries, message))
            case messages.DownMember():
                return _control.declare_down(self.system, message)
            case _ if isinstance(message, LIVE):
                return self._run(self._live.answer(message))
            case _ if isinstance(message, PAUSING):
                return self._run(self._pausing.answer(message))
            case messages.StartTrace(path=path):
                return self._start_trace(path)
            case messages.ReadTrace(trace=number) | messages.StopTrace(trace=number):
                return self._with_trace(number, end=isinstance(message, messages.StopTrace))
            case _Sweep():
                return self._sweep()
        reply = self._queries.answer(message)
        if reply is None:
            # `unhandled` would fail the ask, but clients expect rejections.
            self.system.dead_letter(message, sender, self.ref, UNHANDLED)
            return messages.Refused(
                "rejected", "TypeError", f"not an admin request: {type(message).__name__}"
            )
        return reply

    async def _respond_local(self, request: Any) -> Any:
        """Handle a request from the socket, through the mailbox like any other request."""
        return await self.ref.ask(request, float("inf"))

    # --- requests that take time ---

    def _run(self, work: Coroutine[Any, Any, Any]) -> Any:
        """Reply later with the result of `work`, and handle other requests in the meantime."""
        if self._running >= _RUNNING_MAX:
            work.close()
            return messages.Refused(
                "busy", "MailboxFull", f"{_RUNNING_MAX} requests are already in flight; retry later"
            )
        self._running += 1
        self.system._start_task(self._answer(self.defer_reply(), work))
        return None

    async def _answer(self, reply: DeferredReply, work: Coroutine[Any, Any, Any]) -> None:
        try:
            answer = await work
        except Exception as error:  # noqa: BLE001  # The client gets it as `Refused`.
            answer = _control.refusal(error)
        finally:
            self._running -= 1
        try:
            reply.send(answer)
        except AlreadyReplied:
            pass  # This actor has ended, which has failed the ask already.

    # --- traces ---

    def _start_trace(self, path: str) -> Any:
        # This actor is not traced: each read of a trace would add a record.
        tops = [top for top in self._queries.tops(path) if top is not self._cell]
        if not tops and not self._queries.is_root(path):
            return not_found(path)
        traces = self._tracer.traces
        if len(traces) >= _TRACES_MAX:
            return messages.Refused(
                "busy", "MailboxFull", f"{_TRACES_MAX} traces are already running; stop one first"
            )
        if not traces:
            self.schedule(_SWEEP_S, _Sweep())
        self._trace_number += 1
        trace = TraceBuffer(self._trace_number, path, self.system.clock())
        self._tracer.begin(trace, tops)
        return messages.TraceStarted(trace.number, self._tracer.actors)

    def _with_trace(self, number: int, *, end: bool) -> Any:
        """Return the unread records of trace `number`, or with `end` stop that trace."""
        trace = next((trace for trace in self._tracer.traces if trace.number == number), None)
        if trace is None:
            return messages.Refused("not-found", "LookupError", f"trace {number} has stopped")
        if not end:
            return self._tracer.read(trace)
        self._tracer.end(trace)
        return messages.Done()

    def _sweep(self) -> None:
        now = self.system.clock()
        for trace in self._tracer.traces:
            if trace.is_over(now):
                self._tracer.end(trace)
        if self._tracer.traces:
            self.schedule(_SWEEP_S, _Sweep())
