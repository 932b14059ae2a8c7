"""`@message` above `@dataclass` keeps the class as it was declared."""

from dataclasses import dataclass, field

import pytest
from holon_transports.codec import wire_name

from holon_actors import message


@pytest.mark.parametrize("option", ["eq", "frozen", "slots", "kw_only", "order"])
def test_a_dataclass_only_gets_its_wire_name(option):
    @dataclass(**{option: True})
    class Order:
        number: int
        items: list[str] = field(default_factory=list)

    assert message(name=f"tests.order.{option}")(Order) is Order
    assert wire_name(Order) == f"tests.order.{option}"
    assert Order(number=1) == Order(number=1, items=[])


def test_a_dataclass_without_fields_is_hashable_like_any_message():
    @message
    @dataclass
    class Ping:
        pass

    assert {Ping(), Ping()} == {Ping()}
