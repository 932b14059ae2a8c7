"""Large buffers have the right bytes and belong to one process, with or without huge pages."""

import os
import random

import pytest

from holon_actors.util import huge_pages
from holon_actors.util.huge_pages import copy_buffer, new_growing_buffer

MIB = 2**20
BLOCK = random.Random(1).randbytes(MIB + 7)


@pytest.fixture(autouse=True, params=["this system", "a system without them"])
def _system(request, monkeypatch):
    if request.param != "this system":
        monkeypatch.setattr(huge_pages, "_HUGE_PAGES", None)


@pytest.mark.parametrize("blocks", [1, 5])
def test_a_copy_is_read_only_and_misses_later_changes(blocks):
    original = bytearray(BLOCK * blocks)
    copy = copy_buffer(memoryview(original))
    original[-1] ^= 1
    assert bytes(copy) == BLOCK * blocks
    assert memoryview(copy).readonly


def test_bytes_are_not_copied():
    content = BLOCK * 5
    assert copy_buffer(content) is content


@pytest.mark.parametrize("blocks", [1, 20])
def test_a_growing_buffer_has_exactly_its_pieces(blocks):
    buffer = new_growing_buffer()
    for _ in range(blocks):
        buffer.write(memoryview(BLOCK))
    content = buffer.getbuffer()
    assert bytes(content) == BLOCK * blocks
    assert not content.readonly


@pytest.mark.system
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_process_changes_only_its_own_copy():
    buffer = new_growing_buffer()
    buffer.write(bytes(5 * MIB))
    content = buffer.getbuffer()
    child = os.fork()
    if not child:
        content[0] = 1
        os._exit(0)
    os.waitpid(child, 0)
    assert content[0] == 0
