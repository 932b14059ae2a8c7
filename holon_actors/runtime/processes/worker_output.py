"""Carries the values of `flows.emit` and `flows.set_progress` from a worker process to its job.

No thread of the worker takes part, so a value arrives even if the step then holds the GIL or dies.
Each value of the output is a message on the socket for log records. The progress is overwritten in
a file without a name, which the engine polls, so a tight loop costs the engine nothing. The first
byte of that file shows the worker whether it may emit, and the second whether it may start a stage.
That second byte also serves the calls with a `cancel_grace`.

Worker processes import this module, so it must stay light.

A *job* here is a recorded run of a flow whose output and progress clients can follow, and a *step*
is a part of that run. The *sink* is the object in the engine that takes the job's values and writes
them to the store.
"""

from __future__ import annotations

import mmap
import os
import pickle
import struct
import time
import zlib
from collections.abc import Callable
from functools import cache
from typing import TYPE_CHECKING, Any, Protocol

from holon_actors.flows.job_output import Retries, current_retries
from holon_actors.flows.running import earlier_attempts
from holon_actors.runtime.processes.worker_codec import is_plain

if TYPE_CHECKING:
    import asyncio


# The values of the file's first byte.
_OPEN = b"o"  # the worker may emit
_BEHIND = b"b"  # the worker has to wait for the store
_FULL = b"f"  # the job may emit no further value

# Offsets in the file.
_STOPPING_AT = 1
_PROGRESS_AT = 2

_PROGRESS_HEAD = struct.Struct("<QII")  # the number of the request, the length, the checksum
_PROGRESS_BYTES_MAX = 1 << 17
_READS_MAX = 10  # attempts to read a progress that the worker is overwriting at the same time
_POLL_S = 0.05

# The first byte of a value. Importing the codec takes a worker half a second, so the engine
# serializes the values that are sure to be valid.
_PICKLED = b"p"
_SERIALIZED = b"s"
_PICKLED_BYTES_MAX = 4096


class Codec(Protocol):
    """Serializes and checks values. Plain pickle can encode it."""

    def dump(self, value: object, function: str) -> bytes:
        """Return the bytes of a value that was passed to the function with this name."""

    def full_error(self) -> Exception:
        """Return the error for a value beyond the limits of a job's output."""


class RemoteSink(Protocol):
    """An `OutputSink` that also takes the values of a worker process. No method waits."""

    on_stopping: set[Callable[[], None]]  # called when the step may start no further stage

    @property
    def codec(self) -> Codec:
        """What the worker needs for the checks of the sink."""

    @property
    def is_full(self) -> bool:
        """True once the job may emit no further value."""

    @property
    def is_behind(self) -> bool:
        """True while the worker should wait for the store."""

    def add(self, data: bytes, retries: Retries, earlier: int) -> None:
        """Add a serialized value, with its `current_retries` and `earlier_attempts`."""

    def add_progress(self, data: bytes) -> None:
        """Replace the progress by a serialized value."""


# --- in the worker process ---


def is_told_to_stop(file: int) -> bool:
    """Return whether no further stage may start. This takes no system call."""
    return bool(_mapped(file)[_STOPPING_AT])


class OutputSender:
    """The `OutputSink` of one request. `OutputReceiver.direct_to` has made `request`."""

    def __init__(self, request: tuple[int, int, bytes], send: Callable[[bytes], None]) -> None:
        self._number, self._file, self._pickled_codec = request
        self._send = send
        self._has_progress = False
        self._is_closed = False

    def close(self) -> None:
        """Ignore the values of threads that outlive the request."""
        self._is_closed = True

    def emit(self, value: object) -> None:
        """See `flows.emit`."""
        data = self._dump(value, "emit")
        while not self._is_closed and (state := os.pread(self._file, 1, 0)) != _OPEN:
            if state == _FULL:
                raise _codec_of(self._pickled_codec).full_error()
            time.sleep(_POLL_S)
        self._notify(data)

    def set_progress(self, value: object) -> None:
        """See `flows.set_progress`."""
        data = self._dump(value, "set_progress")
        if self._is_closed:
            return
        head = _PROGRESS_HEAD.pack(self._number, len(data), zlib.crc32(data))
        os.pwrite(self._file, head + data, _PROGRESS_AT)
        if not self._has_progress:
            self._has_progress = True
            self._notify(None)

    def _notify(self, data: bytes | None) -> None:
        """Send a value of the output to the engine. None asks the engine to poll the progress."""
        message = self._number, data, current_retries.get(), earlier_attempts.get()
        self._send(pickle.dumps((0, "job", message)))

    def _dump(self, value: object, function: str) -> bytes:
        if is_plain(value):
            data = pickle.dumps(value)
            if len(data) <= _PICKLED_BYTES_MAX and not _has_surrogates(value):
                return _PICKLED + data
        return _SERIALIZED + _codec_of(self._pickled_codec).dump(value, function)


def _has_surrogates(plain: Any) -> bool:
    """Return whether a plain value has a string that is not valid Unicode."""
    parts = plain if type(plain) in (list, tuple) else [plain]
    if type(plain) is dict:
        parts = [*plain, *plain.values()]
    try:
        "".join([part for part in parts if type(part) is str]).encode()
    except UnicodeEncodeError:
        return True
    return False


@cache
def _mapped(file: int) -> mmap.mmap:
    return mmap.mmap(file, _PROGRESS_AT, access=mmap.ACCESS_READ)


@cache
def _codec_of(pickled: bytes) -> Codec:
    codec: Codec = pickle.loads(pickled)  # noqa: S301  # see processes.py
    return codec


# --- in the engine ---


class OutputReceiver:
    """Passes the values of one worker process to the sink of its request, on the event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._file = _file_without_name()
        self._number = 0  # the number of the current request
        self._sink: RemoteSink | None = None
        self._retries: Retries = ()  # the retries that enclose the request in the engine
        self._is_stopping: Callable[[], bool] = bool
        self._state = b""  # the first two bytes of the file, as last written
        self._progress = b""  # the progress that was last passed to the sink
        self._timer: asyncio.TimerHandle | None = None  # once the request has sent something

    def fileno(self) -> int:
        """Return the descriptor that the process has to inherit."""
        return self._file

    def direct_to(
        self, sink: RemoteSink, retries: Retries, is_stopping: Callable[[], bool]
    ) -> tuple[int, int, bytes]:
        """Pass the values of the next request to a sink. Returns the request's field `job`."""
        self.finish()
        self._number += 1
        self._sink = sink
        self._retries = retries
        self._is_stopping = is_stopping
        self._progress = b""
        self._write_state()
        sink.on_stopping.add(self._on_stopping)
        return self._number, self._file, pickle.dumps(sink.codec)

    def allow_stages(self) -> int:
        """Let the next request start stages, after any `direct_to`. Returns its `stop_file`."""
        if self._sink is None:
            self._is_stopping = bool
            self._write_state()
        return self._file

    def forbid_stages(self) -> None:
        """Tell the running request to start no further stage."""
        self._is_stopping = lambda: True
        self._write_state()

    def receive(self, number: int, data: bytes | None, retries: Retries, earlier: int) -> None:
        """Take a message of the process: a value of the output, or None for its first progress."""
        sink = self._sink
        if sink is None or number != self._number:
            return
        if data is not None:
            sink.add(_serialized(data, sink, "emit"), self._retries + retries, earlier)
            self._write_state()
        if self._timer is None:
            self._poll(sink)

    def finish(self) -> None:
        """Take the last progress of the request, after all its messages."""
        sink = self._sink
        timer = self._timer
        self._sink = self._timer = None
        self._is_stopping = bool
        if timer is not None and sink is not None:
            timer.cancel()
            self._read_progress(sink)

    def close(self) -> None:
        """Close the file, once the process has exited."""
        self.finish()
        os.close(self._file)

    def _on_stopping(self) -> None:
        if self._sink is not None:  # Otherwise the request has ended, and the file may be closed.
            self._write_state()

    def _poll(self, sink: RemoteSink) -> None:
        self._timer = self._loop.call_later(_POLL_S, self._poll, sink)
        self._write_state()
        self._read_progress(sink)

    def _write_state(self) -> None:
        """Write to the file whether the worker may emit, and whether it has to stop."""
        sink = self._sink
        # The worker is told to wait only while `_poll` runs, as nothing else would end its wait.
        is_polling = self._timer is not None
        if sink is None:
            emit_state = _OPEN
        elif sink.is_full:
            emit_state = _FULL
        elif is_polling and sink.is_behind:
            emit_state = _BEHIND
        else:
            emit_state = _OPEN
        state = emit_state + bytes([self._is_stopping()])
        if state != self._state:
            self._state = state
            os.pwrite(self._file, state, 0)

    def _read_progress(self, sink: RemoteSink) -> None:
        for _ in range(_READS_MAX):
            content = os.pread(self._file, _PROGRESS_BYTES_MAX, _PROGRESS_AT)
            if len(content) < _PROGRESS_HEAD.size:
                return
            number, length, checksum = _PROGRESS_HEAD.unpack_from(content)
            data = content[_PROGRESS_HEAD.size : _PROGRESS_HEAD.size + length]
            if zlib.crc32(data) != checksum:
                continue
            if number == self._number and data != self._progress:
                self._progress = data
                sink.add_progress(_serialized(data, sink, "set_progress"))
            return


def _serialized(data: bytes, sink: RemoteSink, function: str) -> bytes:
    if data.startswith(_SERIALIZED):
        return data[1:]
    return sink.codec.dump(pickle.loads(data[1:]), function)  # noqa: S301  # see processes.py


def _file_without_name() -> int:
    if hasattr(os, "memfd_create"):  # unlike a temporary file, this needs no writable directory
        return os.memfd_create("holon-progress")
    import tempfile  # noqa: PLC0415  # slow to import

    with tempfile.TemporaryFile() as file:
        return os.dup(file.fileno())
