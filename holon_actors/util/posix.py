"""Tells Linux and macOS, which are POSIX systems, from Windows.

Holon's child processes need `fork`, passed descriptors and signals, and Windows has none of them.
Such features fail at their start with the message of `needs_posix`. For all else that differs,
ARCHITECTURE.md lists one module for each concern.
"""

import os

IS_POSIX = os.name == "posix"


def needs_posix(feature: str) -> str:
    """Return the message for a feature that this system lacks."""
    return f"{feature} needs Linux or macOS: on Windows, run the application in WSL"
