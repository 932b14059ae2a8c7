"""`docs/flows.md` names the combinators that make a composition of sync functions async."""

import pytest

from holon_actors import flow, flows
from holon_actors.integrations.redis import RedisStore
from tests.examples.pages import REPOSITORY

PAGE = (REPOSITORY / "docs" / "flows.md").read_text()
PARAGRAPH = PAGE.partition("A composition is async")[2].partition("\n\n")[0]


@flow
def same(value):
    return value


STAGES = {
    "batch": lambda: same.batch(2, 1),
    "child": lambda: flows.child(same),
    "debounce": lambda: same.debounce(1),
    "fallback": lambda: same.fallback(same),
    "filter": lambda: flows.filter(same),
    "map": lambda: flows.map(same),
    "memoize": lambda: same.memoize(store=RedisStore("redis://127.0.0.1:1")),
    "parallel": lambda: flows.parallel([same, same]),
    "rate_limit": lambda: same.rate_limit("1/s"),
    "result": same.result,
    "retry": same.retry,
    "shield": lambda: flows.shield(same),
    "sleep": lambda: flows.sleep(1),
    "throttle": lambda: same.throttle(1),
    "timeout": lambda: same.timeout(1),
    "wait_for_event": lambda: flows.wait_for_event("event"),
}


@pytest.mark.parametrize("name", STAGES)
def test_a_stage_makes_a_composition_async_if_the_manual_names_it(name):
    assert (same | STAGES[name]()).is_async == (f"`{name}`" in PARAGRAPH)


def test_a_cache_in_memory_leaves_a_composition_sync():
    assert (same | same.memoize())(1) == 1
