"""Flows run only a few seconds ahead of their writes, for any broker."""

import asyncio

import pytest

from holon_actors import flow
from holon_actors.integrations.consuming.write_window import WINDOW_MIN, WriteWindow
from tests.actors.kit import virtual
from tests.integrations.scripted_broker import Broker, ScriptedConsumer

MIB = 2**20


@pytest.mark.parametrize(
    ("written_bytes", "took_s", "size"),
    [(MIB, 1.0, 2 * MIB), (MIB, 4.0, MIB // 2), (MIB, 60.0, WINDOW_MIN), (MIB, 0.0, 4 * MIB)],
)
def test_the_window_is_what_the_link_carries_in_two_seconds(written_bytes, took_s, size):
    window = WriteWindow(size_max=4 * MIB)
    window.note_write(written_bytes, took_s)
    assert window.size == size


@pytest.mark.parametrize("idempotent", [True, False])
@virtual
async def test_repeatable_flows_pause_while_their_results_cannot_be_written(idempotent):
    finished = []

    @flow(idempotent=idempotent)
    async def document(number: int) -> str:
        finished.append(number)
        return "x" * 10_000

    broker = Broker(*[b"1"] * 200)
    broker.is_full = True
    async with ScriptedConsumer(broker, document):
        await asyncio.sleep(0.1)
        # One window is in the write that fails, and another waits for the next write.
        has_paused = len(finished) < 70
        assert has_paused == idempotent
        broker.is_full = False
        await asyncio.sleep(1.0)
        assert len(broker.settled) == 200
