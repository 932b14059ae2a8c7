"""A link lets go of an actor that has failed, and its peer still learns how the actor has ended."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from holon_actors import ActorStopped, OneForOne
from holon_actors.testing import Simulation
from tests.actors.remote.kit import Account, Fail, Total, Watcher


@pytest.mark.parametrize("after_s", [0.1, 60.0])
def test_a_peer_learns_the_reason_and_the_error_however_late_it_asks(after_s: float) -> None:
    async def scenario(sim: Simulation) -> None:
        host: Any = sim.node("host", supervision=OneForOne(max_restarts=0))
        client: Any = sim.node("client")
        failed = client.ref(host.spawn(Account).address)
        stopped = client.ref(host.spawn(Account).address)
        stopped.stop()
        failed.tell(Fail("value"))
        await asyncio.sleep(after_s)

        for use in (failed.ask, failed.send):
            with pytest.raises(ActorStopped, match=r"\(failed\): ValueError: \('bad', 3\)") as end:
                await use(Total())
            assert end.value.reason == "failed"
            assert isinstance(end.value.__cause__, ValueError)
        with pytest.raises(ActorStopped, match=r"\(stopped\)"):
            await stopped.ask(Total())
        signals: list[Any] = []
        client.spawn(Watcher, signals, failed, stopped)
        await asyncio.sleep(1.0)
        assert [signal.reason for signal in signals] == ["failed", "stopped"]

    Simulation().run(scenario)
