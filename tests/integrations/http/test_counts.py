"""Each request counts once, by its response, in the metrics and for the dashboard."""

import pytest

from holon_actors import Engine, Unauthenticated, flow
from holon_actors.runtime.monitoring.call_log import CallCounts
from holon_actors.runtime.monitoring.engine_monitor import monitor_of
from tests.integrations.http.kit import in_process


def unsendable():
    return object()


def lines():
    return (line for line in "ab")


def fine():
    return 1


def admit(credentials):
    if credentials.token:
        raise Unauthenticated("unknown token")
    return "anonymous"


@pytest.mark.parametrize(
    ("function", "headers", "code"),
    [
        (unsendable, {}, "failed"),
        (unsendable, {"Idempotency-Key": "k"}, "failed"),
        (lines, {}, "ok"),
        (fine, {"Idempotency-Key": "k"}, "ok"),
        (fine, {"Authorization": "Bearer x"}, "rejected"),
    ],
)
async def test_two_requests_are_two_calls(function, headers, code):
    async with (
        Engine() as engine,
        in_process({"it": function}, engine=engine, authenticate=admit) as http,
    ):
        for _ in range(2):
            await http.post("/it", headers=headers)
        assert http.server.statistics["it"].calls == {code: 2}
        on_dashboard = monitor_of(engine).calls.read(None)["flows"]

    assert list(on_dashboard) == [function.__name__]
    intervals = on_dashboard[function.__name__]["counts"].values()
    counts = CallCounts.total(map(CallCounts.unpack, intervals))
    assert counts.calls == 2
    assert counts.failed == (2 if code == "failed" else 0)


async def test_a_job_whose_caller_has_waited_for_its_failure_counts_as_failed():
    @flow(durable=True)
    async def order() -> None:
        raise ValueError

    async with in_process([order], store=":memory:") as http:
        await http.post("/order", headers={"Prefer": "wait=30"})

        assert http.server.statistics["order"].calls == {"failed": 1}
