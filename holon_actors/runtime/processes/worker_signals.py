"""What a worker process does on SIGTERM.

The engine sends the signal to stop a flow. But systemd, by default, sends it to all processes of a
service at once. A server then lets its calls finish, so its worker processes react only to a
SIGTERM that the engine has announced.
"""

import os
import signal
from types import FrameType

from holon_actors.util.forks import ParentHandler


class Terminated(SystemExit):
    """Raised by SIGTERM in a process that may have resources, so that they are closed."""


class TermHandler(ParentHandler):
    """The SIGTERM handler of this process. The engine announces its signal on the descriptor
    `notice`.
    """

    def __init__(self, notice: int) -> None:
        os.set_blocking(notice, False)
        self._notice = notice
        # `_is_served`: react only to the engine's signal. `_has_resources`: raise `Terminated`
        # instead of ending at once. `has_raised`: `Terminated` has been raised.
        self._is_served = self._has_resources = self.has_raised = False
        self.reset()  # this process may have inherited that the signal is ignored

    def ignore_others(self) -> None:
        """From now on, react only to the engine's signal."""
        if not self._is_served:
            self._is_served = True
            signal.signal(signal.SIGTERM, self)

    def close_resources_first(self) -> None:
        """From now on, raise `Terminated` instead of ending the process at once."""
        self._has_resources = True
        signal.signal(signal.SIGTERM, self)

    def reset(self) -> None:
        """Let any SIGTERM end the process at once."""
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        self._is_served = False

    def __call__(self, number: int, frame: FrameType | None) -> None:
        if self._is_served and not self._is_announced():
            return
        self.reset()
        if self._has_resources:
            self.has_raised = True
            raise Terminated
        signal.raise_signal(signal.SIGTERM)

    def _is_announced(self) -> bool:
        """Return whether the engine has sent the byte with which it announces its SIGTERM."""
        try:
            os.read(self._notice, 1)
        except BlockingIOError:
            return False
        except OSError:  # a flow has closed the descriptor
            pass
        return True
