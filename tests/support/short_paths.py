"""Keeps the paths of the tests' sockets short, however long `TMPDIR` is.

The path of a Unix socket has at most 107 bytes on Linux, and 103 on macOS, whose `TMPDIR` takes
about half of them. pytest adds some 70 more to each `tmp_path`, in which many tests make sockets.
"""

import os
import tempfile

SHORT_DIRECTORY = "/tmp"
# Holon's own sockets, and those of `multiprocessing`, fit below a directory of this length.
_TMPDIR_MAX = 64


def shorten_temporary_paths() -> None:
    """Move each `tmp_path` to /tmp, unless `TMPDIR` is about as short.

    The code under test still gets `TMPDIR`, unless none of its sockets would fit there either.
    """
    length = len(os.fsencode(os.path.realpath(tempfile.gettempdir())))
    if length <= len("/private/tmp") or not os.access(SHORT_DIRECTORY, os.W_OK):
        return
    # https://docs.pytest.org/en/stable/reference/reference.html#envvar-PYTEST_DEBUG_TEMPROOT
    os.environ.setdefault("PYTEST_DEBUG_TEMPROOT", SHORT_DIRECTORY)
    if length > _TMPDIR_MAX:
        os.environ["TMPDIR"] = SHORT_DIRECTORY
        tempfile.tempdir = SHORT_DIRECTORY


def socket_directory(prefix: str = "holon-") -> tempfile.TemporaryDirectory[str]:
    """Return a temporary directory whose path leaves room for subdirectories with sockets."""
    return tempfile.TemporaryDirectory(prefix=prefix, dir=SHORT_DIRECTORY)
