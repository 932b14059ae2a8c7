"""`holon entities show` and the dashboard's route list and search a `StoredDict`."""

import asyncio
import json
from contextlib import closing

import pytest

from holon_actors import ActorSystem
from holon_actors.storage.addresses import store_at
from holon_actors.stored.queries import entries
from tests.viz.dashboard.halls import open_theatre
from tests.viz.dashboard.test_store import Page

pytestmark = pytest.mark.system


@pytest.fixture
def show(holon, store_url, monkeypatch):
    """Run the command on 250 seats, of which one search reads 40."""

    async def fill():
        async with ActorSystem("host") as host:
            await open_theatre(host, store_url, 250)

    asyncio.run(fill())
    monkeypatch.setattr(entries, "_READ_ROWS_MAX", 20)
    monkeypatch.setattr(entries, "_SEARCH_READS_MAX", 2)
    return lambda *words: holon("entities", "show", "Theatre", "main", *words, "--store", store_url)


def test_the_command_pages_through_the_entries_and_finds_one(show):
    def list_numbers(*options):
        return [entry["number"] for entry in json.loads(show("seats", "--json", *options).out)]

    assert "entries    250 in seats\n" in show().out
    assert "--after 99" in show("seats").err
    assert list_numbers() + list_numbers("--after=99", "--limit=999") == [*range(250)]
    assert list_numbers("--find=T-24", "--limit=3") == [24, 240, 241]
    assert list_numbers("--find=nobody") == []
    line = show("seats", "--find=seat-249").out
    assert line.startswith('249  "seat-249": {"owner": "owner-249"')
    assert "HIDDEN" not in line + show("--json").out


def test_a_hidden_dict_and_bad_options_are_one_error_each(show):
    reasons = {
        ("codes",): "has no StoredDict 'codes' to show: it has seats",
        ("--find=1",): "--find needs a FIELD",
        ("seats", "--after=x"): "expected the number of an entry",
    }
    for words, reason in reasons.items():
        ended = show(*words)
        assert (ended.code, reason in ended.err) == (2, True), ended.err


def test_the_dashboard_continues_a_long_search_and_refuses_a_visitor(show, store_url):
    async def search(**query):
        with closing(store_at(store_url)) as store:
            page = Page(store, may_control=query.pop("may_control", True))
            return await page.get("entries", type="Theatre", key="main", field="seats", **query)

    first = asyncio.run(search(find="seat-77"))
    assert (first["entries"], first["next"]) == ([], 39)
    (entry,) = asyncio.run(search(find="seat-77", after=39))["entries"]
    assert entry["key"] == '"seat-77"'
    assert "control rights" in asyncio.run(search(may_control=False))["error"]
