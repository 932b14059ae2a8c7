"""The main program of the fork server, which starts the processes of actors quickly and safely.

A new interpreter takes a tenth of a second or more to start, and forking a program with threads is
unsafe. The fork server has loaded what actors need, and has one thread and no event loop. It can
therefore fork safely, in a millisecond or two.

Its *clients* are the actor systems in the process that started it, and in the processes that it has
forked. A new client sends its descriptors to the *connector* socket, and they arrive at the
*listener*. The fork server exits when the *lifeline*, a socket to its parent, closes.

Each client has a control socket, which carries *control messages* in both directions: a kind, the
*token* by which the client names a process, and a number. The fork server starts processes, reports
their end, and kills them: one on request, or all of a client when that client is gone. Whatever a
process has started itself ends with the process.

A *link* is the socket over which an actor's process talks to the system that spawned the actor. The
fork server only passes it on to the new process.
"""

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

CONTROL_MESSAGE: Final = struct.Struct("<BQi")  # The kind, the token and the number.
# Requests to the fork server.
# START comes with the descriptor of the process's link. Those for its standard output and error
# follow, unless the process is to use the fork server's.
START: Final = 1
END: Final = 2  # Send the process the signal with this number.
DUMP: Final = 6  # Have the process write its stacks.
# Reports of the fork server.
BEGUN: Final = 3  # The number is the process id.
UNSTARTED: Final = 4  # The number is the errno of the failed fork.
EXITED: Final = 5  # The number is the exit status, which is negative for a signal.

_TERMINATE_S = 10  # The time that the processes have to exit, if the fork server gets SIGTERM.

Run = Callable[[socket.socket, socket.socket], int]


def main(program: str) -> None:
    """Serve the process that has started this one. Takes numbers from the command line: the
    descriptors of the listener, of the connector and of the lifeline, the id of that process, and
    the milliseconds to stay without clients. `program` is the module whose `run` each forked
    process calls with its link and the socket for log records.
    """
    *descriptors, parent, idle_ms = map(int, sys.argv[1:6])
    listener, connector, lifeline = (socket.socket(fileno=number) for number in descriptors)
    serve(program, listener, connector, lifeline, parent, idle_ms=idle_ms)


def serve(
    program: str,
    listener: socket.socket,
    connector: socket.socket,
    lifeline: socket.socket,
    parent: int,
    *,
    idle_ms: int | None,
) -> NoReturn:
    """Make this process a fork server. See `main`. Without `idle_ms`, it stays when it is idle."""
    # The thread that started this process may have blocked the signals that are needed here.
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    # Linux sends this signal when the thread that started this process ends, even if the parent
    # lives on. SIGCHLD is harmless: it only wakes `serve`, which then checks for the parent. No
    # thread may watch the parent instead, because this process forks.
    end_with_parent(parent, signal.SIGCHLD, thread=False)
    # Until a process has its handler, the signal for its stacks must not end it.
    signal.signal(signal.SIGUSR2, signal.SIG_IGN)
    for end in (listener, connector, lifeline):
        end.set_inheritable(False)
    # This loads everything that a process needs, before the first fork.
    run: Run = import_module(program).run
    gc.collect()
    # Freezing keeps the collector from touching, and thereby copying, the shared memory.
    gc.freeze()
    _ForkServer(listener, connector, lifeline, parent, run).serve(idle_ms)


class _Client:
    """An actor system that uses the fork server, and the processes of its actors.

    `host` is the id of the process in which the system runs. If the fork server has forked that
    process, `outer` is the client that it was forked for. Otherwise `outer` is None.
    """

    def __init__(
        self, host: int, outer: _Client | None, control: int, stacks: int, logs: int
    ) -> None:
        self.host = host
        self.outer = outer
        self.control = socket.socket(fileno=control)
        self.stacks = stacks  # The descriptor to which the processes write their stack dumps.
        self.logs = socket.socket(fileno=logs)
        self.tokens: dict[int, int] = {}  # The token of each running process, by process id.
        self.is_leaving = False  # The system has ended, and its processes were killed.

    def close(self) -> None:
        self.control.close()
        self.logs.close()
        os.close(self.stacks)


class _ForkServer:
    """The loop that waits for clients, their requests, and the end of their processes."""

    def __init__(
        self,
        listener: socket.socket,
        connector: socket.socket,
        lifeline: socket.socket,
        parent: int,
        run: Run,
    ) -> None:
        self._listener = listener
        self._connector = connector  # Forked processes inherit it, to become clients themselves.
        self._lifeline = lifeline
        self._parent = parent
        self._run = run
        # By the descriptor of the control socket, outer clients before inner ones.
        self._clients: dict[int, _Client] = {}
        # A signal writes to `_waker`, which makes `_wakes` readable and so ends the poll.
        self._wakes, self._waker = socket.socketpair()
        self._wakes.setblocking(False)
        self._waker.setblocking(False)
        self._poll = select.poll()
        self._was_used = False  # Whether there has been a client. Only then can the server be idle.
        self._inherited = forkserver_process.inherited_state()
        self._leaving = False
        self._is_terminated = False  # Whether SIGTERM has arrived.

    def serve(self, idle_ms: int | None) -> NoReturn:
        signal.set_wakeup_fd(self._waker.fileno(), warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda number, stack: None)
        signal.signal(signal.SIGTERM, self._leave)
        for end in (self._listener, self._lifeline, self._wakes):
            self._poll.register(end, select.POLLIN)
        while not self._leaving and os.getppid() == self._parent:
            is_idle = self._was_used and not self._clients
            timeout_ms = idle_ms if is_idle else None
            ready = self._poll.poll(timeout_ms)
            if self._is_terminated:
                break
            for descriptor, _ in ready:
                self._serve(descriptor)
            self._release()
            if not ready and is_idle:
                self._stop_listening()
        self._end_all()
        os._exit(0)

    def _leave(self, number: int, stack: object) -> None:
        self._leaving = self._is_terminated = True

    def _serve(self, descriptor: int) -> None:
        """Handle the descriptor that the poll has reported as ready."""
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
                self._process_message(client)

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
        outer = next((other for other in self._clients.values() if host in other.tokens), None)
        is_known = host == self._parent or outer is not None
        # The host is unknown if it has died. Descriptors are missing if too many files are open.
        if not is_known or len(descriptors) < 3:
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
        except KeyError, OSError:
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
        """Close the sockets of each client that has left, once nothing depends on them.

        A client is kept while it has processes, or is the `outer` of another client.
        """
        for client in reversed(tuple(self._clients.values())):
            if not client.is_leaving or client.tokens:
                continue
            if not any(other.outer is client for other in self._clients.values()):
                del self._clients[client.control.fileno()]
                client.close()

    # --- requests ---

    def _process_message(self, client: _Client) -> None:
        try:
            message, descriptors, _, _ = socket.recv_fds(
                client.control, CONTROL_MESSAGE.size, 3, socket.MSG_DONTWAIT
            )
        except BlockingIOError:  # The poll was about an earlier client with the same descriptor.
            return
        except OSError:
            message = b""
            descriptors = []
        if len(message) < CONTROL_MESSAGE.size:
            # The system has closed the socket, or its process has died.
            self._end(client)
            return
        kind, token, number = CONTROL_MESSAGE.unpack(message)
        if kind == START:
            self._start(client, token, descriptors)
            return
        for pid, process_token in client.tokens.items():
            if process_token != token:
                continue
            if kind == DUMP:
                os.kill(pid, signal.SIGUSR2)  # The process is not reaped, so its id is not reused.
            else:
                _kill_group(pid, number)

    def _start(self, client: _Client, token: int, descriptors: list[int]) -> None:
        """Fork the process for an actor, and report BEGUN or UNSTARTED."""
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
        """Turn the forked copy of the fork server into an actor's process, and run the actor."""
        status = 1
        try:
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            # In a session of its own, a signal to the group also reaches what the process starts.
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
        except BaseException:  # noqa: BLE001  # Nothing may return into the fork server's loop.
            sys.excepthook(*sys.exc_info())
        finally:
            flush_output()
            os._exit(status)

    def _close_all_but(self, client: _Client) -> None:
        """Close the inherited sockets that this process does not use.

        A peer notices the end of a socket only when all copies of it are closed.
        """
        client.control.close()
        for other in self._clients.values():
            if other is not client:
                other.close()
        for end in (self._listener, self._lifeline, self._wakes, self._waker):
            end.close()

    # --- the end of processes ---

    def _reap(self) -> None:
        """Collect the processes that have exited, kill what they have started, and report them."""
        for client in tuple(self._clients.values()):
            for pid, token in tuple(client.tokens.items()):
                ended = os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
                if ended is None:
                    continue
                # The process has exited, but WNOWAIT has left it unreaped. Its id, which is also
                # that of its group, cannot be reused yet, so this signal reaches no unrelated
                # process.
                _kill_group(pid, signal.SIGKILL)
                reaped, status = os.waitpid(pid, os.WNOHANG)
                if reaped:
                    self._ended(client, pid)
                    self._send(client, EXITED, token, os.waitstatus_to_exitcode(status))

    def _ended(self, client: _Client, pid: int) -> None:
        """Forget a process, and end the clients whose systems were running in it."""
        del client.tokens[pid]
        for other in self._clients.values():
            if other.host == pid:
                self._end(other)

    def _end_all(self) -> None:
        pids: list[int] = []
        for client in self._clients.values():
            pids += client.tokens
        if self._is_terminated:
            _terminate(pids)
        for pid in pids:
            _kill_group(pid, signal.SIGKILL)
        for pid in pids:
            os.waitpid(pid, 0)

    def _send(self, client: _Client, kind: int, token: int, number: int) -> None:
        if client.is_leaving:
            return
        try:
            client.control.sendall(CONTROL_MESSAGE.pack(kind, token, number))
        except OSError:
            self._end(client)


def _terminate(pids: list[int]) -> None:
    """Pass SIGTERM on, and wait for the processes to exit. A service manager signals all processes
    of a program at once, and those that handle the signal need time for that.
    """

    def kill_all(number: int, stack: object) -> None:
        for pid in pids:
            _kill_group(pid, signal.SIGKILL)

    signal.signal(signal.SIGALRM, kill_all)
    signal.alarm(_TERMINATE_S)
    for pid in pids:
        os.kill(pid, signal.SIGTERM)
    for pid in pids:
        os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    signal.alarm(0)


def _kill_group(pid: int, number: int) -> None:
    """Send the signal `number` to the group that a process leads, or else to the process."""
    for kill in (os.killpg, os.kill):  # A process that was just forked leads no group yet.
        try:
            kill(pid, number)
        except ProcessLookupError, PermissionError:
            continue
        return
