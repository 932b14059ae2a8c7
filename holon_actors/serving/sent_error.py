"""An error that a worker process returns as part of a result, rather than raises."""

from __future__ import annotations

import os
import traceback
from typing import Any

from holon_actors.interprocess.error_parts import error_text, pack_error, type_name, unpack_error
from holon_actors.runtime.errors import RemoteFlowError

__all__ = ["SentError"]


class SentError:
    """Unpickles as the error, with its causes and its traceback, which plain pickle would drop."""

    def __init__(self, error: BaseException) -> None:
        self._error = error

    def __reduce__(self) -> tuple[Any, ...]:
        packed = pack_error(self._error, _place(), _described)
        return unpack_error, (packed or pack_error(_described(self._error), "", _described),)


def _place() -> str:
    return f"in worker process {os.getpid()}"


def _described(error: BaseException) -> BaseException:
    text = "".join(traceback.format_exception(error))
    described = RemoteFlowError("", type_name(error), error_text(error), text)
    described.args = (f"{type_name(error)}: {error_text(error)}",)
    described.add_note(f"{_place()}:\n{text.rstrip()}")
    return described
