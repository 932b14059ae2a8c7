"""`GET /jobs/ID/stream`: the output and the progress of a job, as server-sent events.

A *job* is a stored run of a durable flow. Its *output* is the values that it emits while it runs,
each with a rising id.

Only a job that has finished or paused gives the event `end`. For any other cause, such as a
shutdown, the stream just closes, and the client continues after its last id on any server. The next
values are read only when the client has taken the last ones, so a slow client uses little memory.
"""

import asyncio
import re
from collections.abc import Callable, Coroutine
from contextlib import ExitStack
from math import inf
from typing import Any, Self
from urllib.parse import parse_qsl

from holon_actors.integrations.content import UNTYPED, ContentError
from holon_actors.integrations.http import events
from holon_actors.integrations.http.messages import Request, Response
from holon_actors.integrations.http.problems import problem, problem_of
from holon_actors.serving import Answer, Code
from holon_actors.serving.errors import ServerDraining, TooManyStreams
from holon_actors.serving.jobs import Jobs, StreamUpdate, Viewer
from holon_actors.serving.lifecycle import observing_signals
from holon_actors.serving.server import DRAIN_RETRY_S, OpenStreams
from holon_actors.typed_values.event_frames import ALIVE_S, COMMENT

_ID = re.compile(r"[0-9]{1,18}")
# An interrupted stream waits this long for a client that does not read, and then drops it.
_STALLED_S = 1.0
# After a signal, no stream opens for this long. By then an ASGI server has stopped listening.
_SIGNALLED_S = 5.0
_DRAINING = Answer(Code.DRAINING, error=ServerDraining(DRAIN_RETRY_S), retry_after=DRAIN_RETRY_S)


class JobEvents:
    """The open streams of one server, at most `limit`.

    An ASGI server waits for its connections before it notifies the application of a shutdown, so it
    would wait for ever. With `observes_signals`, SIGTERM and Ctrl-C close the streams.
    """

    def __init__(self, jobs: Jobs, limit: int, *, observes_signals: bool) -> None:
        self._jobs = jobs
        self._observes_signals = observes_signals
        self._open = OpenStreams[_Stream](limit)  # the streams that are open, by caller
        self._observing = ExitStack()  # holds the signal handlers while any stream is open
        self._clock = asyncio.get_running_loop().time
        self._closed_until = -inf  # no new stream opens before this time

    def close(self, seconds: float = inf) -> None:
        """Close all streams without `end`, and open no others for some time."""
        self._closed_until = max(self._closed_until, self._clock() + seconds)
        for stream in self._open:
            stream.interrupt()

    async def answer(self, job_id: str, request: Request, viewer: Viewer) -> Response:
        """Return the response to a GET or HEAD request for the stream of a job."""
        try:
            after = _last_id(request)
        except ContentError as error:
            return problem(400, str(error))
        if self._clock() < self._closed_until:
            return _rejection(_DRAINING, request)
        try:
            self._open.check_admits(request.caller)
        except TooManyStreams as error:
            full = Answer(Code.OVERLOADED, error=error, retry_after=error.retry_after)
            return _rejection(full, request)
        # The stream is removed again, unless it becomes the body of the response.
        with ExitStack() as unsent:
            stream = self._add(request)
            unsent.callback(self._remove, stream)
            answer = await stream.open(self._jobs.follow(job_id, viewer, after))
            if answer.code is not Code.OK:
                return _rejection(answer, request)
            response = events.event_response()
            if request.method != "HEAD":
                response.body = stream
                unsent.pop_all()
                excess = self._open.pop_excess()
                if excess is not None:
                    excess.interrupt()
            return response

    def _add(self, request: Request) -> _Stream:
        if self._observes_signals and not self._open:
            self._observing.enter_context(observing_signals(lambda: self.close(_SIGNALLED_S)))
        stream = _Stream(request.abort, self._remove)
        self._open.add(stream, request.caller)
        return stream

    def _remove(self, stream: _Stream) -> None:
        self._open.discard(stream)
        if not self._open:
            self._observing.close()


class _Stream:
    """The body of a response. It starts with a comment, with which the headers are sent."""

    def __init__(self, abort: Callable[[], None] | None, remove: Callable[[_Stream], None]) -> None:
        self._abort = abort  # closes the client's connection, if the server can
        self._remove = remove
        self._next_update: Callable[[], Coroutine[Any, Any, StreamUpdate | None]]
        self._reading: asyncio.Task[Any] | None = None  # the current read of the store
        self._aborting: asyncio.TimerHandle | None = None  # the timer that calls `_abort`
        self._has_started = False
        # True after the event `end`, or an interruption
        self._is_over = False

    async def open(self, following: Coroutine[Any, Any, Answer]) -> Answer:
        """Wait for the result of `Jobs.follow`, which takes long if the store is unavailable."""
        finding = self._read(following)
        try:
            await asyncio.wait([finding])
        finally:
            finding.cancel()
            self._reading = None
        if self._is_over:
            return _DRAINING
        answer = finding.result()
        self._next_update = answer.value
        return answer

    def _read[T](self, reading: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = self._reading = asyncio.get_running_loop().create_task(reading)
        return task

    def interrupt(self) -> None:
        """Send nothing more."""
        self._is_over = True
        if self._reading is not None:
            self._reading.cancel()
        if self._has_started and self._abort is not None and self._aborting is None:
            self._aborting = asyncio.get_running_loop().call_later(_STALLED_S, self._abort)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        if not self._has_started:
            self._has_started = True
            return COMMENT
        if self._is_over:
            raise StopAsyncIteration
        reading = self._reading or self._read(self._next_update())
        await asyncio.wait([reading], timeout=ALIVE_S)
        if not reading.done():
            return COMMENT
        self._reading = None
        update = None if reading.cancelled() else reading.result()
        if update is None:
            raise StopAsyncIteration
        self._is_over |= update.status is not None
        return _events_of(update)

    async def aclose(self) -> None:
        """Stop reading the job, which continues."""
        self._remove(self)
        if self._aborting is not None:
            self._aborting.cancel()
        if self._reading is not None:
            self._reading.cancel()


def _last_id(request: Request) -> int:
    """Return the id after which to continue. A browser that reconnects repeats the query, so the
    header has precedence. Raises `ContentError`.
    """
    name = "Last-Event-ID"
    text = request.headers.get("last-event-id", "").strip()
    if not text:
        name = "after"
        text = dict(parse_qsl(request.query)).get("after", "")
    if text and not _ID.fullmatch(text):
        raise ContentError(
            f"{name} must be the id of an output event, which is an integer from 0,"
            f" not {text[:40]!r}"
        )
    return int(text or 0)


def _rejection(answer: Answer, request: Request) -> Response:
    return events.reconnection(answer, request) or problem_of(answer, "jobs")


def _events_of(update: StreamUpdate) -> bytes:
    parts = []
    for output in update.outputs:
        data = {"value": output.value, "step": output.step, "attempt": output.attempt}
        parts.append(_event("output", data, output.id))
    if update.has_progress:
        parts.append(_event("progress", update.progress))
    if update.status is not None:
        parts.append(_event("end", {"status": update.status}))
    return b"".join(parts)


def _event(name: str, data: Any, event_id: int | None = None) -> bytes:
    line = b"" if event_id is None else b"id: %d\n" % event_id
    return line + events.server_sent_event(name, UNTYPED.json(data))
