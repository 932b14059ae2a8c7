"""Notes of the test tools and of store outages do not replace an error that is frozen."""

from dataclasses import dataclass

from holon_actors.integrations.store_outages import is_store_outage, mark_store_outage
from holon_actors.testing.engine import add_timeline


@dataclass(frozen=True)
class OutOfStock(Exception):
    item: str


def test_a_frozen_error_gets_the_timeline():
    error = OutOfStock("tea")
    add_timeline(error, "step 1")
    assert error.__notes__ == ["step 1"]


def test_a_frozen_error_of_a_store_is_marked_as_an_outage():
    error = OutOfStock("tea")
    mark_store_outage(error)
    assert is_store_outage(error)
