"""Writes a file that appears complete or not at all, also after a crash."""

import os
import stat
from collections.abc import Iterable
from pathlib import Path


def replace_file(path: Path, pieces: Iterable[bytes], *, is_private: bool = False) -> None:
    """Create or replace a file. A symbolic link stays, and its target is replaced.

    The file keeps its permissions, unless it `is_private` to its owner. Raises `OSError`.
    """
    target = Path(os.path.realpath(path))
    draft = target.with_name(f".holon-{os.urandom(8).hex()}")
    mode = 0o600 if is_private else 0o666
    try:
        with open(draft, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
            # The permissions come first, so that nobody reads what the old file has hidden.
            if not is_private and target.exists():
                draft.chmod(stat.S_IMODE(target.stat().st_mode))
            file.writelines(pieces)
            file.flush()
            os.fsync(file.fileno())
        draft.replace(target)
    except BaseException:
        draft.unlink(missing_ok=True)
        raise
