"""Chooses the Python for a child process.

In a *frozen* program, as PyInstaller builds it, `sys.executable` is usually the program itself. It
ignores `-c` and runs from its start again, and each copy would start further copies. But a frozen
program may also point `sys.executable` at a real Python, which only an attempt can show.
"""

import sys

_FROZEN = (
    "this program is frozen, and sys.executable is no Python: use threads,"
    " or set sys.executable to a Python that has the program's packages"
)

# Whether a process of each executable has ever responded. It is global, as `sys.executable` is.
_has_responded: dict[str, bool] = {}


def find_interpreter() -> str:
    """Return the path of Python. Raises `OSError` if this program is known to have none."""
    if getattr(sys, "frozen", False) and not _has_responded.get(sys.executable, not _is_copy()):
        raise OSError(_FROZEN)
    return sys.executable


def _is_copy() -> bool:
    """Return whether Holon has started this program, in the belief that it was Python."""
    return len(sys.argv) > 2 and sys.argv[1] == "-c" and "from holon_actors." in sys.argv[2]


def note_response() -> None:
    """Record that a child process runs Holon's code."""
    _has_responded[sys.executable] = True


def note_no_response(reason: str) -> str:
    """Record that a child process has never responded. Returns `reason` with its likely cause."""
    if getattr(sys, "frozen", False) and not _has_responded.setdefault(sys.executable, False):
        return f"{reason}; {_FROZEN}"
    return reason
