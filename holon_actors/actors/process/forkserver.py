"""The client of the fork server, through which one system starts and ends its actors' processes.

The fork server is a small process that forks on request: see `_forkserver_main`. This module
exchanges fixed-size *control messages* with it over a control socket, and tells each process's
*owner* about its start and end. A process is named by a *token*, because its id is known only after
the fork.

If the fork server dies, its processes die too, and the next start of an actor starts another one.

A *link* is the socket over which the new process will talk to this system.
"""

import asyncio
import os
import signal
import socket
from collections import deque
from collections.abc import Callable
from typing import Protocol

from holon_actors.actors.process._forkserver_main import (
    BEGUN,
    CONTROL_MESSAGE,
    DUMP,
    END,
    EXITED,
    START,
    UNSTARTED,
)
from holon_actors.actors.process.forkserver_process import ForkServerProcess, connect, disconnect
from holon_actors.actors.process.stack_dumps import StackDumps
from holon_actors.interprocess.interpreter import note_no_response, note_response
from holon_actors.interprocess.log_records import LogReceiver

_READ_MESSAGES = 64
# The most starts that may await their reply. Each sends descriptors, and the operating system
# limits how many of those one user may have in flight.
_STARTING_MAX = 16
_EXIT_S = 5.0  # The time that the fork server has to end a system's processes.


class ProcessOwner(Protocol):
    """The owner of a process, which is notified of the start and end of the process."""

    def process_started(self, pid: int) -> None: ...

    def process_ended(self, exit_code: int | None) -> None:
        """The process has ended. `exit_code` is None if it is unknown."""
        ...

    def process_unstarted(self, reason: str) -> None: ...


class ForkServer:
    """The connection of a system to a fork server process."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        lost: Callable[[ForkServer], None],
        own_server: ForkServerProcess | None = None,
    ) -> None:
        """`lost` is called when the fork server ends unexpectedly. `own_server` is used in place
        of the fork server that all systems share. Raises `OSError`.
        """
        ours, theirs = socket.socketpair()
        self._loop = loop
        self._lost = lost
        self._control = ours
        self._unread = b""  # The start of a control message that has not arrived completely.
        self._tokens = 0  # The last token that was given out.
        # The token and the link of each start that has not been sent yet.
        self._queued_starts: deque[tuple[int, socket.socket]] = deque()
        self._starting = 0  # The number of starts that were sent, and have no reply yet.
        self._owners: dict[int, ProcessOwner] = {}
        self._closed = asyncio.Event()
        self._leaving = False  # `close` was called, so the end of the connection is expected.
        self.logs = LogReceiver(loop)
        self._stack_dumps = StackDumps(loop)
        stacks = self._stack_dumps.write_end
        descriptors = (theirs.fileno(), stacks, self.logs.other_end.fileno())
        try:
            if own_server is None:
                self._process = connect(*descriptors)
            else:
                self._process = own_server
                own_server.connect(descriptors)
        except OSError:
            self.logs.close()
            self._stack_dumps.close()
            ours.close()
            raise
        finally:
            theirs.close()
            os.close(stacks)
        ours.setblocking(False)
        loop.add_reader(ours, self._readable)

    @property
    def pid(self) -> int:
        """The process id of the fork server."""
        return self._process.pid

    def begin(self, owner: ProcessOwner, link: socket.socket) -> int:
        """Start a process that gets `link`, which is closed here. Returns the token for `end`."""
        self._tokens += 1
        self._owners[self._tokens] = owner
        self._queued_starts.append((self._tokens, link))
        self._send_starts()
        return self._tokens

    def end(self, token: int, number: signal.Signals) -> None:
        """Send a signal to a process and to everything that the process has started."""
        self._send(END, token, number)

    async def dump_stacks(self, token: int) -> str:
        """Return the stacks of a process, as `faulthandler` writes them, or "" if the process does
        not respond.
        """
        return await self._stack_dumps.dump(lambda: self._send(DUMP, token, 0))

    def _send(self, kind: int, token: int, number: int) -> None:
        if token in self._owners and self._control.fileno() >= 0:
            try:
                self._control.sendall(CONTROL_MESSAGE.pack(kind, token, number))
            except OSError:
                pass  # The fork server is gone, and so is the process.

    async def close(self) -> None:
        """End all processes of the system at once, and wait until they are gone."""
        if not self._closed.is_set():
            self._leaving = True
            self._control.shutdown(socket.SHUT_WR)
            try:
                async with asyncio.timeout(_EXIT_S):
                    await self._closed.wait()
            except TimeoutError:  # A process has not ended even after SIGKILL.
                self._over()

    def _send_starts(self) -> None:
        while self._queued_starts and self._starting < _STARTING_MAX:
            token, link = self._queued_starts.popleft()
            with link:
                try:
                    message = CONTROL_MESSAGE.pack(START, token, 0)
                    socket.send_fds(self._control, [message], [link.fileno(), *_outputs()])
                except OSError as error:
                    self._owners.pop(token).process_unstarted(note_no_response(str(error)))
                else:
                    self._starting += 1

    def _readable(self) -> None:
        try:
            data = self._control.recv(CONTROL_MESSAGE.size * _READ_MESSAGES)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if not data:
            self._over()
            return
        self._unread += data
        complete_bytes = len(self._unread) // CONTROL_MESSAGE.size * CONTROL_MESSAGE.size
        messages = self._unread[:complete_bytes]
        self._unread = self._unread[complete_bytes:]
        for kind, token, number in CONTROL_MESSAGE.iter_unpack(messages):
            self._process_message(kind, token, number)

    def _process_message(self, kind: int, token: int, number: int) -> None:
        if kind == EXITED:
            self._owners.pop(token).process_ended(number)
            return
        self._starting -= 1
        note_response()
        if kind == BEGUN:
            self._owners[token].process_started(number)
        elif kind == UNSTARTED:
            self._owners.pop(token).process_unstarted(f"fork: {os.strerror(number)}")
        self._send_starts()

    def _over(self) -> None:
        """Clean up. The fork server has ended, or has closed its socket after the system's last
        process.
        """
        self._loop.remove_reader(self._control)
        self._control.close()
        self._stack_dumps.close()
        disconnect(self._process, lost=not self._leaving)
        self.logs.close()
        if not self._leaving:
            self._lost(self)
        for _, link in self._queued_starts:
            link.close()
        self._queued_starts.clear()
        started, self._owners = self._owners, {}
        for owner in started.values():
            owner.process_ended(None)
        self._closed.set()


def _outputs() -> list[int]:
    """Return the descriptors of standard output and error, if this process has both."""
    try:
        # If one of the two was closed, another file may have got its number. Python does not make
        # such a file inheritable.
        return [1, 2] if os.get_inheritable(1) and os.get_inheritable(2) else []
    except OSError:
        return []
