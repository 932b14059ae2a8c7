"""The lock of a folder ends with its owner, whatever the owner has forked."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from holon_actors.storage import DiskLocked, OsDisk

# Locks a folder, starts a process that goes on living, and waits. The new process is ready when its
# number is printed.
OWNER = """
import multiprocessing, os, signal, subprocess, sys
from holon_actors.storage import OsDisk

def live():
    disk.close()  # must not free the folder of the owner
    print(os.getpid(), flush=True)
    signal.pause()

folder, kind = sys.argv[1:]
disk = OsDisk(folder, lock=True)
if kind == "fork":
    if os.fork() == 0:
        live()
elif kind == "multiprocessing":
    multiprocessing.get_context("fork").Process(target=live).start()
else:
    print(subprocess.Popen(["sleep", "1000"], close_fds=False).pid, flush=True)
signal.pause()
"""


@pytest.mark.system
@pytest.mark.parametrize("kind", ["fork", "multiprocessing", "subprocess"])
def test_a_process_that_outlives_the_owner_does_not_hold_its_lock(
    kind: str, tmp_path: Path
) -> None:
    owner = subprocess.Popen(
        [sys.executable, "-c", OWNER, str(tmp_path), kind],
        stdout=subprocess.PIPE,
        cwd=Path(__file__).parents[2],
    )
    with owner:
        assert owner.stdout is not None
        child = int(owner.stdout.readline())
        try:
            with pytest.raises(DiskLocked):
                OsDisk(tmp_path, lock=True)
            owner.kill()
            owner.wait()
            os.kill(child, 0)  # it lives
            OsDisk(tmp_path, lock=True).close()
        finally:
            owner.kill()
            os.kill(child, signal.SIGKILL)


def test_a_folder_that_was_released_is_free_for_the_same_process(tmp_path: Path) -> None:
    for _ in range(2):
        disk = OsDisk(tmp_path, lock=True)
        with pytest.raises(DiskLocked):
            OsDisk(tmp_path, lock=True)
        disk.close()
