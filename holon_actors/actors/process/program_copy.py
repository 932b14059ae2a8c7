"""A fork server that is a copy of the running program, for one system.

The usual fork server is a new interpreter, so each actor's process imports its modules again. The
processes that a copy forks start with the program's modules and variables, and share their memory.
They also share its open connections, which is why a program has to ask for this.
"""

import gc
import logging
import os
import signal
import socket
import sys
from collections.abc import Sequence
from contextlib import suppress

from holon_actors.actors.process._forkserver_main import serve
from holon_actors.actors.process.forkserver_process import ForkServerProcess, inherited_state
from holon_actors.interprocess.processes import flush_output


class ProgramCopy(ForkServerProcess):
    """Forks this process. Create it before the system starts its threads. Raises `OSError`."""

    def __init__(self) -> None:
        listener, connector = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
        lifeline, other_end = socket.socketpair()
        parent = os.getpid()
        flush_output()  # Otherwise each process would print the buffered text again.
        with listener, other_end:
            pid = os.fork()
            if pid == 0:
                try:
                    lifeline.close()
                    _leave_program()
                    program = "holon_actors.actors.process_child.main"
                    serve(program, listener, connector, other_end, parent, idle_ms=None)
                except BaseException:  # noqa: BLE001  # Nothing may return into the program.
                    sys.excepthook(*sys.exc_info())
                finally:
                    os._exit(1)
        super().__init__(pid, connector, inherited_state(), lifeline)

    def connect(self, descriptors: Sequence[int]) -> None:
        """Announce a system. Raises `OSError` if the copy has ended, as none can replace it."""
        try:
            super().connect(descriptors)
        except OSError as error:
            raise OSError(f"process {self.pid}, which forks the actors, has exited") from error

    def kill(self) -> None:
        """End the process by SIGKILL, and reap it."""
        self.close()
        with suppress(ChildProcessError):  # The program has reaped the process itself.
            reaped, _ = os.waitpid(self.pid, os.WNOHANG)
            if not reaped:
                os.kill(self.pid, signal.SIGKILL)
                os.waitpid(self.pid, 0)


def _leave_program() -> None:
    """Give up what only the original process may use: its terminal, input and log handlers."""
    gc.freeze()  # Collecting the program's garbage would run its finalizers a second time.
    os.setsid()
    if sys.__stdin__ is not None:
        no_input = os.open(os.devnull, os.O_RDONLY)
        os.dup2(no_input, 0)
        os.close(no_input)

    # An actor's process gets the levels from the main process, and sends all its records there.
    for logger in (logging.root, *logging.root.manager.loggerDict.values()):
        if isinstance(logger, logging.Logger):
            logger.handlers = []
            logger.propagate = True
            logger.disabled = False
            logger.level = logging.NOTSET
    logging.root.setLevel(logging.WARNING)
    logging.disable(logging.NOTSET)
