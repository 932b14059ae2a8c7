"""A client's message makes no more Python calls than it does today, on client and host together."""

import sys

import pytest

from holon_actors import ActorSystem, ClusterClient
from holon_actors.actors.kernel import dispatcher
from tests.actors.kernel.test_call_budgets import ROUNDS, count_calls_of_holon
from tests.actors.keyed.test_budgets import QUIET, Meter, ask_all, tell_all


@pytest.mark.slow
@pytest.mark.parametrize(("work", "budget"), [(ask_all, 56), (tell_all, 29)], ids=["ask", "tell"])
async def test_a_message_keeps_to_its_budget_of_calls(monkeypatch, work, budget):
    monkeypatch.setattr(dispatcher, "LONE_ASKER_S", 1000)
    monkeypatch.setattr(dispatcher, "CALLBACK_S", 1000)
    # Once another test has imported OpenTelemetry, each message looks for its span.
    monkeypatch.delitem(sys.modules, "opentelemetry.trace", raising=False)
    async with ActorSystem("host", bind="tcp://127.0.0.1:0", **QUIET) as host:
        host.cluster.host(Meter)
        async with ClusterClient(f"tcp://{host.endpoint}", **QUIET) as keys:
            refs = [keys.ref(Meter, str(number)) for number in range(ROUNDS)]
            await ask_all(refs)
            assert await count_calls_of_holon(work(refs)) <= budget
