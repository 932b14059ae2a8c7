"""Messages on a stream of bytes, as worker processes and actor processes exchange them."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from holon_actors.interprocess.processes import FrameReader, framed, import_path

MESSAGES = st.lists(st.lists(st.binary(max_size=300), min_size=1, max_size=4), max_size=8)


def stream(messages: list[list[bytes]]) -> bytes:
    return b"".join(bytes(part) for message in messages for part in framed(message))


@pytest.mark.slow
@given(MESSAGES, st.data())
def test_messages_come_out_as_they_went_in_however_the_bytes_are_cut(
    messages: list[list[bytes]], data: st.DataObject
) -> None:
    reader, found, rest = FrameReader(), list[Any](), stream(messages)
    while rest:
        cut = data.draw(st.integers(1, len(rest)))
        room = reader.free_space()
        if room is not None and data.draw(st.booleans()):
            cut = min(cut, len(room))
            room[:cut] = rest[:cut]
            found += reader.filled(cut)
        else:
            found += reader.feed(rest[:cut])
        rest = rest[cut:]
    assert found == messages


@pytest.mark.parametrize(
    "data", [bytes(20), b"\xff" * 20, b"\1\0\0\0" + b"\xff" * 20, b"\2\0\0\0" + b"\xff" * 20]
)
def test_what_announces_more_than_any_message_has_is_refused_before_memory_is_taken(
    data: bytes,
) -> None:
    with pytest.raises(ValueError, match=r"a message of|a frame of"):
        FrameReader().feed(data)


_ORPHAN = """
import os, signal, sys, time
from holon_actors.interprocess import processes

{without}
processes._LOOK_S = 0.01
parent = os.getpid()
reading, writing = os.pipe()
if os.fork() == 0:
    processes.end_with_parent(parent, signal.SIGKILL)
    os.write(writing, b"x")
    time.sleep(3600)
os.read(reading, 1)
os._exit(0)
"""


@pytest.mark.system
@pytest.mark.parametrize(
    "without",
    [
        "",
        "sys.modules['ctypes'] = None",
        "import ctypes; ctypes.CDLL = lambda name: type('', (), {'prctl': lambda *_: -1})()",
        "import ctypes; ctypes.CDLL = lambda name: object()",
        "sys.platform = 'darwin'",
    ],
)
def test_a_process_ends_with_its_parent_even_if_the_kernel_does_not_help(without: str) -> None:
    # The child holds the pipe of the output, so `run` returns only when the child has ended.
    code = _ORPHAN.format(without=without)
    subprocess.run([sys.executable, "-c", code], stdout=subprocess.PIPE, timeout=40, check=True)


def test_other_processes_get_the_entries_of_the_path_that_python_uses(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(sys, "path", ["a", Path("b"), None, "c"])
    assert import_path() == ["a", "c"]
