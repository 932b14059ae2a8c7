"""When a consumer counts as stuck, on virtual time, with a broker that the tests play."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import pytest

from holon_actors import flow
from holon_actors.integrations.consuming.liveness import LOOK_S, PROBE_AFTER_S, STUCK_S, Stall
from holon_actors.integrations.consuming.source import Message
from tests.integrations.scripted_broker import Broker, ScriptedConsumer, ScriptedSource, Unreachable
from tests.support.soak import SOAK
from tests.support.virtual_time import run_virtual

LONG_S = 600.0 if SOAK else 2.5 * STUCK_S  # of an outage

# What clients do without a broker. That of Kafka does all three, by what it was doing before.
FAULTS = ["hangs", "raises", "brings nothing"]


@flow
async def same(x: int) -> int:
    return x


class Client:
    """Makes the first session of a consumer faulty, and its broker away, as a test says."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *, probes_hang: bool = False) -> None:
        self.broker = Broker()
        self.fault: str | None = None
        self.is_unreachable = False
        self.probes = 0
        self._probes_hang = probes_hang
        monkeypatch.setattr(ScriptedSource, "read", lambda source, session: self._read(source))
        monkeypatch.setattr(ScriptedSource, "probe", lambda _: self._probe())

    async def _read(self, source: ScriptedSource) -> Sequence[Message]:
        await asyncio.sleep(0.5)
        while self.fault == "hangs" and self.broker.sessions == 1:  # noqa: ASYNC110  # virtual time
            await asyncio.sleep(0.5)
        fault = self.fault if self.broker.sessions == 1 else None
        if fault == "raises":
            raise Unreachable("no answer")
        source.lag = 7 if fault == "brings nothing" else 0
        return []

    async def _probe(self) -> None:
        self.probes += 1
        if self.is_unreachable and self._probes_hang:
            await asyncio.Future()
        if self.is_unreachable:
            raise Unreachable("no answer")


@pytest.mark.parametrize("probes_hang", [False, True], ids=["refused", "frozen"])
@pytest.mark.parametrize("outage_s", [30.0, STUCK_S - 1.0, STUCK_S + 1.0, LONG_S])
@pytest.mark.parametrize("fault", FAULTS)
def test_no_outage_ends_a_session_even_if_its_client_is_slow_to_reconnect(
    fault: str, outage_s: float, probes_hang: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = Client(monkeypatch, probes_hang=probes_hang)

    async def main() -> None:
        async with ScriptedConsumer(client.broker, same):
            client.fault, client.is_unreachable = fault, True
            await asyncio.sleep(outage_s)
            client.is_unreachable = False
            await asyncio.sleep(40.0)
            client.fault = None
            await asyncio.sleep(2 * STUCK_S)

    run_virtual(main())
    assert client.broker.sessions == 1


@pytest.mark.parametrize("outage_s", [0.0, LONG_S])
@pytest.mark.parametrize("fault", FAULTS)
def test_a_client_that_stays_faulty_is_replaced_once_its_broker_has_answered_for_a_minute(
    fault: str, outage_s: float, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    client = Client(monkeypatch)

    async def main() -> None:
        async with ScriptedConsumer(client.broker, same):
            client.fault, client.is_unreachable = fault, True
            await asyncio.sleep(outage_s)
            client.is_unreachable = False
            await asyncio.sleep(STUCK_S - PROBE_AFTER_S - LOOK_S)
            assert client.broker.sessions == 1
            await asyncio.sleep(PROBE_AFTER_S + 4 * LOOK_S)
            assert client.broker.sessions == 2
            await asyncio.sleep(10 * STUCK_S)

    run_virtual(main())
    assert client.broker.sessions == 2
    assert "no progress for 60 s" in caplog.text


def test_a_consumer_that_has_nothing_to_do_sends_no_probe(monkeypatch: pytest.MonkeyPatch) -> None:
    client = Client(monkeypatch)

    async def main() -> None:
        async with ScriptedConsumer(client.broker, same):
            await asyncio.sleep(600.0)

    run_virtual(main())
    assert (client.probes, client.broker.sessions) == (0, 1)


def test_a_stop_ends_a_probe_that_is_under_way(monkeypatch: pytest.MonkeyPatch) -> None:
    client = Client(monkeypatch, probes_hang=True)

    async def main() -> None:
        async with ScriptedConsumer(client.broker, same):
            client.fault, client.is_unreachable = "hangs", True
            await asyncio.sleep(PROBE_AFTER_S + 1.0)
            assert client.probes == 1
        assert asyncio.all_tasks() == {asyncio.current_task()}

    run_virtual(main())


def test_the_first_message_after_a_quiet_hour_has_waited_only_since_the_last_look() -> None:
    stall = Stall(0.0)
    assert stall.seconds(3600.0, last_read=3600.0, last_message=0.0, is_starved=False) == 0.0
    assert stall.seconds(3605.0, last_read=3605.0, last_message=0.0, is_starved=True) == 5.0
