"""Large values travel beside the pickle of a request, and arrive as they would within it."""

import asyncio
import gc
import pickle
import sys
import weakref

import numpy as np
import pandas as pd
import pytest

from holon_actors import Engine, ResourceLimits, flow
from holon_actors.interprocess.processes import FrameReader, framed
from holon_actors.runtime.processes.worker_codec import (
    FRAMES_MAX,
    decode_message,
    encode_message,
    pack,
    unpack,
)

LENGTH = 100_000
watched = []


class Blob:
    """Pickles its content as a buffer, and keeps the type in which that arrives."""

    def __init__(self, content):
        self.content = content

    def __reduce_ex__(self, protocol):
        return Blob, (pickle.PickleBuffer(self.content),)


def send(value):
    """Return a value as the other process gets it, and the number of frames of its message."""
    stream = b"".join(framed(encode_message((pack(value),))))
    (frames,) = FrameReader(FRAMES_MAX).feed(stream)
    count = len(frames)
    (packed,) = decode_message(frames)
    return unpack(packed), count


def make_read_only(array):
    array.flags.writeable = False
    return array


ARRAYS = {
    "plain": lambda: np.arange(LENGTH),
    "by columns": lambda: np.asfortranarray(np.arange(LENGTH).reshape(100, -1)),
    "with gaps": lambda: np.arange(LENGTH)[::2],
    "read-only": lambda: make_read_only(np.arange(LENGTH)),
    "dates": lambda: np.arange(LENGTH).astype("datetime64[s]"),
    "small": lambda: np.arange(3),
}


@pytest.mark.parametrize("kind", ARRAYS)
def test_an_array_arrives_as_it_does_from_a_plain_pickle(kind):
    array = ARRAYS[kind]()
    expected = pickle.loads(pickle.dumps(array, pickle.HIGHEST_PROTOCOL))
    arrived, _ = send(array)
    assert np.array_equal(arrived, array)
    assert (arrived.flags.writeable, arrived.strides) == (
        expected.flags.writeable,
        expected.strides,
    )
    assert not np.shares_memory(arrived, array)


def test_a_table_arrives_writable():
    table, frames = send(pd.DataFrame({"cents": np.arange(LENGTH), "kg": np.ones(LENGTH)}))
    table.loc[0, "cents"] = 7
    assert (table["cents"][:2].tolist(), frames) == ([7, 1], 3)


@pytest.mark.parametrize("content_type", [bytes, bytearray])
def test_a_class_gets_its_buffer_as_bytes_or_a_bytearray(content_type):
    blob, _ = send(Blob(content_type(LENGTH)))
    assert (type(blob.content), len(blob.content)) == (content_type, LENGTH)


def test_more_arrays_than_a_message_has_frames_all_arrive():
    arrays, frames = send([np.full(10_000, number) for number in range(300)])
    assert [array[-1] for array in arrays] == list(range(300))
    assert frames == FRAMES_MAX == 255


@flow(isolation="process")
def add_up(array: np.ndarray) -> int:
    return int(array.sum())


@flow(isolation="process")
def watch(array: np.ndarray) -> np.ndarray:
    gc.disable()
    watched.append(weakref.ref(array))
    return array


@flow(isolation="process")
def count_kept_arrays() -> tuple[int, int]:
    return len(watched), sum(reference() is not None for reference in watched)


@pytest.mark.system
async def test_a_caller_may_refill_its_array_while_the_request_is_written():
    array = np.ones(5_000_000, dtype=np.int64)
    async with Engine() as engine:
        execution = engine.submit(add_up, array)
        while execution.status != "running":  # noqa: ASYNC110  # The test acts in the next iteration.
            await asyncio.sleep(0)
        await asyncio.sleep(0)
        array[:] = 0
        assert await execution == 5_000_000


@pytest.mark.system
async def test_a_worker_process_keeps_neither_its_last_input_nor_its_result():
    async with Engine(max_concurrency=1) as engine:
        await engine.execute(watch, np.ones(LENGTH))
        assert await engine.execute(count_kept_arrays) == (1, 0)


@pytest.mark.full
@pytest.mark.system
@pytest.mark.skipif(sys.platform != "linux", reason="other systems count memory differently")
async def test_an_input_counts_once_against_the_limit_of_memory():
    async with Engine(resource_limits=ResourceLimits(memory="350MB")) as engine:
        assert await engine.execute(add_up, np.ones(15_000_000, dtype=np.int64)) == 15_000_000
