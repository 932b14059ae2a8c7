"""A lock on a file, which excludes other processes and ends with its own.

Windows uses the library filelock. Other systems call `flock` themselves, because the file also
carries notifications, and filelock may truncate or delete it. Earlier versions of Holon keep the
file open, and would not notice a lock on a new one.
"""

import os
import sys

if sys.platform == "win32":
    import filelock

    class FileLock:
        """The lock of one connection. Any thread may close it."""

        def __init__(self, path: str) -> None:
            self._lock = filelock.FileLock(path, thread_local=False)

        def try_acquire(self) -> bool:
            """Take the lock if it is free, and return whether it was."""
            try:
                self._lock.acquire(blocking=False)
            except filelock.Timeout:
                return False
            return True

        def release(self) -> None:
            """Free the lock."""
            self._lock.release()

        def close(self) -> None:
            """Free the lock if it is held, and close the file."""
            self._lock.release(force=True)

else:
    import fcntl

    class FileLock:
        """The lock of one connection. Any thread may close it."""

        def __init__(self, path: str) -> None:
            self._descriptor = os.open(path, os.O_RDONLY | os.O_CREAT, 0o666)

        def try_acquire(self) -> bool:
            """Take the lock if it is free, and return whether it was."""
            try:
                fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return False
            return True

        def release(self) -> None:
            """Free the lock."""
            fcntl.flock(self._descriptor, fcntl.LOCK_UN)

        def close(self) -> None:
            """Free the lock if it is held, and close the file."""
            os.close(self._descriptor)
