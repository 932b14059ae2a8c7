"""The main program of the fork server: a process that has loaded what actors need, and forks on
demand.

The fork server is small, with one thread and no event loop, so forking is safe and takes a
millisecond or two; a new interpreter takes a tenth of a second or more. It serves the systems of
the process that has started it, and those in the processes that it has forked: each system is a
client with a control socket. The fork server starts processes, detects their end, and ends them:
single processes on request, and all of a client when its socket closes or its own process has
ended. Whatever a process has started itself ends with the process.

Records on a control socket, in both directions: kind, token of the process, number.
"""

from __future__ import annotations

import errno
import faulthandler
import gc
import os
import select
import signal
import socket
import struct
import sys
from collections.abc import Callable
from importlib import import_module
from typing import Final, NoReturn

from holon_actors.actors.process import forkserver_process
from holon_actors.actors.process.forkserver_process import CONNECT
from holon_actors.interprocess.processes import end_with_parent, flush_output

RECORD: Final = struct.Struct("<BQi")
# To the fork server: start a process. With the descriptor of its link, and those for its standard
# output and error, unless it shall have the fork server's.
START: Final = 1
END: Final = 2  # to the fork server: send the process this signal
BEGUN: Final = 3  # from the fork server: process id
UNSTARTED: Final = 4  # from the fork server: error number of the failed fork
EXITED: Final = 5  # from the fork server: exit status, negative for a signal
DUMP: Final = 6  # to the fork server: have the process write its stacks

Run = Callable[[socket.socket, socket.socket], int]


def main(program: str) -> None:
    """Serve the process that has started this one. Takes numbers from the command line: the
    descriptors of the listener, of the connector and of the lifeline, the id of that process, and
    the milliseconds to stay without clients. `program` is the module whose `run` each forked
    process calls with its link and the socket for log records.
    """
    listener, connector, lifeline, parent, idle_ms = map(int, sys.argv[1:6])
    # The thread that started this process may have blocked the signals that are needed here.
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    # The kernel sends the signal also when only the thread has ended that started this process. It
    # is one that is ignored until `serve`, which then looks for the parent. Without a thread, as
    # this process forks. It also ends when the lifeline closes.
    end_with_parent(parent, signal.SIGCHLD, thread=False)
    # Until a process has its handler, the signal for its stacks must not end it.
    signal.signal(signal.SIGUSR2, signal.SIG_IGN)
    ends = [socket.socket(fileno=descriptor) for descriptor in (listener, connector, lifeline)]
    for end in ends:
        end.set_inheritable(False)
    # Loads everything that a process needs, before the first fork.
    run: Run = import_module(program).run
    gc.collect()
    # So that the collector does not touch, and thereby copy, memory that all processes share.
    gc.freeze()
    _ForkServer(ends[0], ends[1], ends[2], parent, run).serve(idle_ms)


class _Client:
    """A system, in the process `host`, and the processes of its actors. `outer` is the client that
    the process belongs to, or None for the parent process of the fork server.
    """

    def __init__(
        self, host: int, outer: _Client | None, control: int, stacks: int, logs: int
    ) -> None:
        self.host = host
        self.outer = outer
        self.control = socket.socket(fileno=control)
        self.stacks = stacks
        self.logs = socket.socket(fileno=logs)
        self.tokens: dict[int, int] = {}  # by process id
        self.is_leaving = False

    def close(self) -> None:
        self.control.close()
        self.logs.close()
        os.close(self.stacks)


class _ForkServer:
    def __init__(
        self,
        listener: socket.socket,
        connector: socket.socket,
        lifeline: socket.socket,
        parent: int,
        run: Run,
    ) -> None:
        self._listener = listener
        self._connector = connector  # for the forked processes
        self._lifeline = lifeline
        self._parent = parent
        self._run = run
        # By the descriptor of the control socket, outer clients before inner ones.
        self._clients: dict[int, _Client] = {}
        self._wakes, self._waker = socket.socketpair()
        self._wakes.setblocking(False)
        self._waker.setblocking(False)
        self._poll = select.poll()
        self._was_used = False
        self._inherited = forkserver_process.inherited_state()
        self._leaving = False

    def serve(self, idle_ms: int) -> NoReturn:
        signal.set_wakeup_fd(self._waker.fileno(), warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda number, stack: None)
        signal.signal(signal.SIGTERM, self._leave)
        for end in (self._listener, self._lifeline, self._wakes):
            self._poll.register(end, select.POLLIN)
        while not self._leaving and os.getppid() == self._parent:
            is_idle = self._was_used and not self._clients
            ready = self._poll.poll(idle_ms if is_idle else None)
            for descriptor, _ in ready:
                self._serve(descriptor)
            self._release()
            if not ready and is_idle:
                self._stop_listening()
        self._end_all()
        os._exit(0)

    def _leave(self, number: int, stack: object) -> None:
        self._leaving = True

    def _serve(self, descriptor: int) -> None:
        if descriptor == self._wakes.fileno():
            self._drain_wakes()
            self._reap()
        elif descriptor == self._lifeline.fileno():
            self._leaving = True
        elif descriptor == self._listener.fileno():
            self._accept()
        else:
            client = self._clients.get(descriptor)
            if client is not None and not client.is_leaving:
                self._process_record(client)

    def _drain_wakes(self) -> None:
        try:
            while self._wakes.recv(4096):
                pass
        except BlockingIOError:
            pass

    # --- clients ---

    def _accept(self) -> bool:
        """Take a new client. Returns False if there is none."""
        try:
            data, descriptors, _, _ = socket.recv_fds(
                self._listener, CONNECT.size, 3, socket.MSG_DONTWAIT
            )
        except OSError:
            return False
        if len(data) < CONNECT.size:
            return False
        (host,) = CONNECT.unpack(data)
        outer = next((c for c in self._clients.values() if host in c.tokens), None)
        is_known = host == self._parent or outer is not None
        if not is_known or len(descriptors) < 3:  # the process has died, or too many files are open
            for descriptor in descriptors:
                os.close(descriptor)
            return True
        for descriptor in descriptors:
            os.set_inheritable(descriptor, False)
        self._was_used = True
        client = _Client(host, outer, *descriptors)
        self._clients[client.control.fileno()] = client
        self._poll.register(client.control, select.POLLIN)
        return True

    def _stop_listening(self) -> None:
        """Reject further clients, and take those that have come before."""
        try:
            self._poll.unregister(self._listener)
            self._listener.shutdown(socket.SHUT_RD)
        except (KeyError, OSError):
            self._leaving = True
            return
        while self._accept():
            pass
        self._leaving = not self._clients

    def _end(self, client: _Client) -> None:
        """End all processes of a client, whose system has ended."""
        if not client.is_leaving:
            client.is_leaving = True
            self._poll.unregister(client.control)
            for pid in client.tokens:
                _kill_group(pid, signal.SIGKILL)

    def _release(self) -> None:
        """Close the sockets of clients that have left, once their processes are gone, and those of
        their inner clients.
        """
        for client in reversed(tuple(self._clients.values())):
            if not client.is_leaving or client.tokens:
                continue
            if not any(other.outer is client for other in self._clients.values()):
                del self._clients[client.control.fileno()]
                client.close()

    # --- requests ---

    def _process_record(self, client: _Client) -> None:
        try:
            record, descriptors, _, _ = socket.recv_fds(
                client.control, RECORD.size, 3, socket.MSG_DONTWAIT
            )
        except BlockingIOError:  # another client had this descriptor when it was reported
            return
        except OSError:
            record, descriptors = b"", []
        if len(record) < RECORD.size:  # the system has closed the socket, or its process has died
            self._end(client)
            return
        kind, token, number = RECORD.unpack(record)
        if kind == START:
            self._start(client, token, descriptors)
            return
        for pid, other in client.tokens.items():
            if other == token and kind == DUMP:
                os.kill(pid, signal.SIGUSR2)  # not yet reaped, so the id is not reused
            elif other == token:
                _kill_group(pid, number)

    def _start(self, client: _Client, token: int, descriptors: list[int]) -> None:
        forkserver = os.getpid()
        try:
            if not descriptors:
                raise OSError(errno.EMFILE, "")
            pid = os.fork()
        except OSError as error:
            self._send(client, UNSTARTED, token, error.errno or 0)
        else:
            if pid == 0:
                self._become_process(forkserver, client, *descriptors)
            client.tokens[pid] = token
            self._send(client, BEGUN, token, pid)
        for descriptor in descriptors:
            os.close(descriptor)

    def _become_process(
        self, forkserver: int, client: _Client, link: int, *outputs: int
    ) -> NoReturn:
        status = 1
        try:
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            # A session of its own, so that a signal to its group also reaches what it has started.
            os.setsid()
            end_with_parent(forkserver, signal.SIGKILL)
            faulthandler.register(signal.SIGUSR2, file=client.stacks, all_threads=True)
            for number, output in enumerate(outputs, start=1):
                os.dup2(output, number)
                os.close(output)
            self._close_all_but(client)
            forkserver_process.adopt(self._connector, self._inherited)
            # Programs that the actor starts must not inherit the link; received descriptors are
            # inheritable.
            os.set_inheritable(link, False)
            status = self._run(socket.socket(fileno=link), client.logs)
        except BaseException:  # noqa: BLE001  # nothing may return into the loop of the fork server
            sys.excepthook(*sys.exc_info())
        finally:
            flush_output()
            os._exit(status)

    def _close_all_but(self, client: _Client) -> None:
        """Close what a forked process must not have: the others notice the end of a socket when all
        its copies are closed.
        """
        client.control.close()
        for other in self._clients.values():
            if other is not client:
                other.close()
        for end in (self._listener, self._lifeline, self._wakes, self._waker):
            end.close()

    # --- the end of processes ---

    def _reap(self) -> None:
        for client in tuple(self._clients.values()):
            for pid, token in tuple(client.tokens.items()):
                if hasattr(os, "waitid"):
                    ended = os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
                    if ended is None:
                        continue
                    # Until the process is reaped, its id, which is also that of its group, is not
                    # reused.
                    _kill_group(pid, signal.SIGKILL)
                reaped, status = os.waitpid(pid, os.WNOHANG)
                if reaped:
                    self._ended(client, pid)
                    self._send(client, EXITED, token, os.waitstatus_to_exitcode(status))

    def _ended(self, client: _Client, pid: int) -> None:
        del client.tokens[pid]
        for other in self._clients.values():
            if other.host == pid:
                self._end(other)

    def _end_all(self) -> None:
        pids = [pid for client in self._clients.values() for pid in client.tokens]
        for pid in pids:
            _kill_group(pid, signal.SIGKILL)
        for pid in pids:
            os.waitpid(pid, 0)

    def _send(self, client: _Client, kind: int, token: int, number: int) -> None:
        if client.is_leaving:
            return
        try:
            client.control.sendall(RECORD.pack(kind, token, number))
        except OSError:
            self._end(client)


def _kill_group(pid: int, number: int) -> None:
    for kill in (os.killpg, os.kill):  # `kill` is for a process that does not lead a group yet
        try:
            kill(pid, number)
        except (ProcessLookupError, PermissionError):
            continue
        return
