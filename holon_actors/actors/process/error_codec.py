"""Pickles errors for the way between an actor's process and its system, so that they keep their
type.

If an error cannot be pickled, a `RemoteError` describes the error instead.
"""

from __future__ import annotations

import pickle
import traceback

from holon_actors.actors.errors import RemoteError
from holon_actors.interprocess.error_parts import error_text, pack_error, type_name, unpack_error

__all__ = ["packed_error", "unpacked_error"]

_TRACEBACK_CHARS = 16_000


def packed_error(error: BaseException) -> bytes:
    """Return an error as bytes. Never raises, whatever the error is."""
    packed = pack_error(error, "In the actor's process", _described)
    return pickle.dumps(packed or (pickle.dumps(_described(error)),))


def unpacked_error(data: bytes) -> BaseException:
    """Return the error that was packed, with its traceback in the other process as a note."""
    try:
        return unpack_error(pickle.loads(data))  # noqa: S301  # from the other process of this program
    except Exception as broken:  # noqa: BLE001  # its class may exist only in the other process
        return RemoteError("unknown", f"an error that cannot be deserialized here: {broken!r}", "")


def _described(error: BaseException) -> RemoteError:
    return RemoteError(type_name(error), error_text(error), _text_of(error))


def _text_of(error: BaseException) -> str:
    try:
        return "".join(traceback.format_exception(error))[-_TRACEBACK_CHARS:]
    except Exception as broken:  # noqa: BLE001  # a `__str__` of the user's
        return f"(formatting the traceback raised {type(broken).__name__})"
