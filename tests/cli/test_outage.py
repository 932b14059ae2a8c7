"""The commands that find and repair the jobs of an outage."""

import asyncio

import pytest

from holon_actors.durable import DurableEngine
from tests.cli.test_many_jobs import Store
from tests.durable.outage import Shop, until_count


@pytest.fixture
def store(holon, store_url):
    async def fail():
        async with DurableEngine(store_url, Shop().flows) as engine:
            await engine.submit_many("charge", [1, 2, -3], id=str)
            await engine.submit("refund", 4, id="4")
            await until_count(engine, 4, error="HTTP")

    asyncio.run(fail())
    return Store(holon, store_url)


@pytest.mark.system
def test_errors_are_grouped_with_the_largest_first(store):
    groups = store.json("errors")
    assert [group["count"] for group in groups] == [2, 1, 1]
    fields = ["flow", "error", "count", "first_at", "last_at", "example", "cause", "step"]
    assert [*groups[0]] == [*fields, "lines"]
    assert f"at {groups[0]['lines'][0]}; " in store.jobs("errors").out
    assert f"--cause {groups[0]['cause']}" in store.jobs("errors").out
    assert store.statuses("--cause", groups[0]["cause"]).keys() == {"1", "2"}
    assert store.jobs("resume", "--cause", "").code == 2
    assert "--cause" in store.jobs("resume", "--error", groups[0]["error"]).err
    assert store.json("errors", "--limit", "1") == groups[:1]
    assert [group["example"] for group in store.json("errors", "--retrying")] == ["4"]
    assert "2  charge: ProviderError: HTTP 503 for order #" in store.jobs("errors").out


@pytest.mark.system
def test_filters_select_the_jobs_to_list_count_and_repair(store):
    selections = {
        "--error=http 503": {"1", "2", "4"},
        "--retrying": {"4"},
        "--finished-since=1h": {"1", "2", "-3"},
        "--finished-until=1h": set(),
    }
    for option, ids in selections.items():
        assert store.statuses(option).keys() == ids
        assert store.json("count", option) == {"count": len(ids)}
    assert "retry at" in store.jobs("--retrying").out
    assert "after ProviderError" in store.jobs("show", "4").out
    assert store.jobs("delete", "--error", "").code == 2
    assert store.json("resume", "--error", "503")["resumed"] == ["1", "2"]
    assert store.json("retry-now", "--dry-run") == {"count": 1, "dry_run": True}
    assert [store.json("retry-now", "--error", "503")["count"] for _ in range(2)] == [1, 0]
