"""Decides what a client sees of an exception within a result, such as that of an `Err`.

It follows the rule for a raised one. A rejection is meant for the caller, and keeps its text. Any
other text may have secrets, so it goes to the log, under an id that the client gets.
"""

import logging
from uuid import uuid4

from holon_actors.runtime.outcomes import is_rejection
from holon_actors.util.tracebacks import exc_info_of

_log = logging.getLogger("holon_actors")


def text_for_client(error: BaseException) -> str:
    """Return what to send for an exception. Set it as the `exception_text` of each request."""
    if is_rejection(error):
        return f"{type(error).__name__}: {error}"
    instance = uuid4().urn
    _log.error("a part of a result has failed (%s)", instance, exc_info=exc_info_of(error))
    return f"failed ({instance})"
