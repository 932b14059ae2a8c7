"""Flows that tests run, here and in worker processes, which import this module."""

from __future__ import annotations

import asyncio
import os
import signal
import stat
import subprocess
import sys
import threading
import time
from contextvars import ContextVar
from pathlib import Path
from typing import Any

from holon_actors.flows import current_context, flow
from holon_actors.runtime import time_remaining

REQUEST: ContextVar[Any] = ContextVar("request", default=None)


class Unloadable(Exception):
    """An error that can be pickled but not rebuilt: pickle keeps other arguments than the
    constructor takes.
    """

    def __init__(self, code: int, text: str) -> None:
        super().__init__(f"{code} {text}")
        self.code = code


class Custom(Exception):
    """An error with a value of its own."""

    def __init__(self, code: int) -> None:
        super().__init__(code)
        self.code = code


class Point:
    """A value of a class of its own."""

    def __init__(self, x: int, y: int) -> None:
        self.x = x
        self.y = y


@flow
def add(x: int, y: int) -> int:
    return x + y


@flow
async def add_async(x: int, y: int) -> int:
    await asyncio.sleep(0)
    return x + y


@flow
def echo(value: Any) -> Any:
    return value


@flow
def fail(text: str) -> None:
    raise ValueError(text)


@flow
def where(_: Any) -> tuple[int, str]:
    return os.getpid(), threading.current_thread().name


@flow
def raise_custom(code: int) -> None:
    raise Custom(code)


@flow
def raise_unloadable(code: int) -> None:
    raise Unloadable(code, "nobody home")


@flow
def swap(point: Any) -> Any:
    return Point(point.y, point.x)


class Unsendable(Exception):
    """An error with an attribute that cannot be pickled."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.lock = threading.Lock()


@flow
def raise_unsendable(_: Any) -> None:
    raise Unsendable("locked")


@flow
def reserve(size: int) -> int:
    """Reserve memory, as numerical libraries do, and use a page of it."""
    import mmap

    no_reserve = 0x4000  # the kernel does not check if there is that much
    flags = mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | no_reserve
    with mmap.mmap(-1, size, flags=flags) as mapping:
        mapping[size // 2] = 1
        return len(mapping)


@flow
def use_shortly(size: int) -> int:
    """Use memory for less time than there is between two measurements."""
    return len(b"x" * size)


@flow
def start_child(_: Any) -> int:
    return subprocess.Popen([sys.executable, "-c", "import time; time.sleep(3600)"]).pid


@flow
def die_by(number: int) -> None:
    os.kill(os.getpid(), number)
    time.sleep(60)


@flow
def die_by_own_group(_: Any) -> None:
    os.killpg(os.getpgid(0), signal.SIGKILL)


@flow
def exit_at_once(status: int) -> None:
    os._exit(status)


@flow
def leave_politely(status: int) -> None:
    sys.exit(status)


@flow
def allocate(size: int) -> int:
    return len(bytearray(size))


@flow
def hoard_shared(path: str, size: int) -> int:
    """Allocate and touch shared memory."""
    import mmap

    with Path(path).open("w+b") as file:
        file.truncate(size)
        with mmap.mmap(file.fileno(), size) as mapping:
            for at in range(0, size, 4096):
                mapping[at] = 1
            time.sleep(60)
    return size


@flow
def spin(_: Any) -> None:
    while True:
        pass


@flow
def ignore_term(path: str) -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    report(path, str(os.getpid()))
    while True:
        time.sleep(60)


@flow
def sleep_forever(path: str) -> None:
    report(path, str(os.getpid()))
    time.sleep(3600)


@flow
def start_child_and_sleep(path: str) -> None:
    child = subprocess.Popen([sys.executable, "-c", "import time; time.sleep(3600)"])
    report(path, str(child.pid))
    time.sleep(3600)


@flow
def fork_and_die(path: str) -> None:
    """End this process, and leave a child that keeps its open files."""
    child = os.fork()
    if child == 0:
        time.sleep(3600)
    report(path, str(child))
    os._exit(7)


@flow
def make_lock(_: Any) -> Any:
    return threading.Lock()


@flow
def user(_: Any) -> Any:
    return current_context().get("user")


@flow
def request_then_set(value: Any) -> Any:
    """Return the caller's request, and set another one."""
    before = REQUEST.get()
    REQUEST.set(value)
    return before


@flow
def time_left(_: Any) -> float | None:
    return time_remaining(time.monotonic())


@flow
def say(text: str) -> None:
    sys.stdout.write(text + "\n")


@flow
def garble(data: bytes) -> None:
    """Write to each socket of the process."""
    for number in range(3, 64):
        try:
            if stat.S_ISSOCK(os.fstat(number).st_mode):
                os.write(number, data)
        except OSError:  # not open
            pass


@flow
def close_everything(_: Any) -> None:
    os.closerange(3, 256)
    time.sleep(3600)


@flow
def fail_until(path: str, attempts: int) -> int:
    """Fail on all attempts but the last, which returns the number of attempts. A file keeps the
    count.
    """
    count = note_attempt(path)
    if count < attempts:
        raise ConnectionError(f"attempt {count}")
    return count


@flow
def crash_until(path: str, attempts: int) -> int:
    count = note_attempt(path)
    if count < attempts:
        os.kill(os.getpid(), signal.SIGKILL)
    return count


def note_attempt(path: str) -> int:
    with Path(path).open("a+") as file:
        file.write("x")
        file.seek(0)
        return len(file.read())


def report(path: str, text: str) -> None:
    """Write a text for the test. Renames a finished file, so that the test never reads a part of
    it.
    """
    draft = Path(path + ".new")
    draft.write_text(text)
    draft.replace(path)


@flow
def terminate_self_and_child(_: Any) -> int:
    """Send SIGTERM to this process and to a forked one, and return the exit code of that."""
    signal.raise_signal(signal.SIGTERM)
    child = os.fork()
    if child == 0:
        time.sleep(3600)
    os.kill(child, signal.SIGTERM)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
