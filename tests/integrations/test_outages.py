"""A broker that the tests play is away for minutes, on virtual time."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import pytest

from holon_actors import flow
from holon_actors.integrations.consuming.session import Session
from holon_actors.integrations.consuming.source import Message
from tests.integrations.outages import silent_s
from tests.integrations.scripted_broker import Broker, ScriptedConsumer, ScriptedSource, Unreachable
from tests.support.virtual_time import run_virtual
from tests.support.waiting import until


@flow
async def same(x: int) -> int:
    return x


@pytest.mark.parametrize("sessions", [1, 2])
def test_an_outage_shows_as_silence_and_is_no_reason_to_begin_anew(
    sessions: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With two sessions, the first one fails in the outage for another reason."""
    broker, errors = Broker(), list[Exception]()

    async def read(self: ScriptedSource, _: Session) -> Sequence[Message]:
        await asyncio.sleep(0.5)
        if errors:
            raise errors.pop()
        if broker.is_full:
            raise Unreachable("no answer")
        self.last_response = asyncio.get_running_loop().time()
        found, broker.new = broker.new, []
        return found

    async def main() -> None:
        async with ScriptedConsumer(broker, same) as consumer:
            await asyncio.sleep(10.0)
            assert silent_s(consumer) <= 0.5
            broker.is_full = True
            broker.new = [Message("s", "1", b"1", None)]
            await asyncio.sleep(90.0)
            errors.extend([ValueError("a bug")] * (sessions - 1))
            await asyncio.sleep(90.0)
            assert 180.0 <= silent_s(consumer) <= 181.0
            assert "unreachable" in str(consumer.why_not_ready)
            assert broker.sessions == sessions
            broker.is_full = False
            await until(lambda: broker.settled)
            assert silent_s(consumer) <= 0.5

    monkeypatch.setattr(ScriptedSource, "read", read)
    run_virtual(main())
