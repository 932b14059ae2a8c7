"""The results of a batch are kept until its last input has run."""

import pytest

from holon_actors import Engine, flow
from holon_actors.serving.each import Batch, each


@pytest.mark.parametrize("is_async", [False, True])
async def test_each_input_keeps_its_result_although_the_flow_refills_one_buffer(is_async):
    buffer = bytearray(1)

    def fill(number):
        buffer[0] = number
        return buffer

    async def fill_async(number):
        return fill(number)

    served = flow(fill_async if is_async else fill)
    async with Engine() as engine:
        wrapper = each(served, engine._isolations.placement_of(served, None), external=False)
        part = await engine.execute(wrapper, Batch([1, 2, 3], clock=lambda: 0.0))
    assert part.results == [b"\x01", b"\x02", b"\x03"]
