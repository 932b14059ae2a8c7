"""Logs retries: one line for each, at a bounded rate, whichever layer makes them."""

import logging
from collections.abc import Callable
from threading import Lock

from holon_actors.util.throttle import Throttle
from holon_actors.util.values.secret_errors import without_secrets

LOGGER = "holon_actors.retries"

_LINES_MAX = 10  # The most lines that are logged for one flow within the window.
_WINDOW_S = 10.0
_FLOWS_MAX = 1000
_CAUSE_CHARS = 200

_logger = logging.getLogger(LOGGER)


def cause_of(error: BaseException) -> str:
    """Return the class and the text of an error, shortened and on one line."""
    try:
        text = str(without_secrets(error))
    except Exception:  # noqa: BLE001  # the user's `__str__` may raise anything
        text = ""
    if len(text) > _CAUSE_CHARS:
        text = f"{text[: _CAUSE_CHARS - 3]}..."
    text = text if text.isprintable() else repr(text)
    return f"{type(error).__name__}: {text}" if text else type(error).__name__


def retry_text(subject: str, attempt: int, attempts_max: int, cause: str, delay_s: float) -> str:
    """Return the line for a retry. `attempt` is the one that has failed, counted from 1."""
    seconds = f"{delay_s:.3g}" if delay_s < 100 else f"{delay_s:.0f}"
    when = f"in {seconds} s" if delay_s > 0 else "at once"
    return f"{subject} failed on attempt {attempt} of {attempts_max}, retrying {when}: {cause}"


class RetryLog:
    """Logs retries as warnings. Each flow has its own rate limit, so that one that fails all the
    time does not hide the others. Any thread may use it.
    """

    __slots__ = ("_lock", "_throttles")

    def __init__(self) -> None:
        self._lock = Lock()
        self._throttles: dict[str, Throttle] = {}

    def write(self, flow: str, now: float, text: Callable[[], str]) -> None:
        """Log `text()`, or only count the retry if the flow is over its limit."""
        with self._lock:
            throttle = self._throttles.get(flow)
            if throttle is None:
                if len(self._throttles) >= _FLOWS_MAX:
                    del self._throttles[next(iter(self._throttles))]
                throttle = self._throttles[flow] = Throttle(_LINES_MAX, _WINDOW_S)
            if not throttle.admit(now):
                return
            skipped = throttle.drain()
        more = f" ({skipped} earlier retries were not logged)" if skipped else ""
        _logger.warning("%s%s", text(), more)
