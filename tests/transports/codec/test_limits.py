"""Limits are checked when they are made."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import pytest
from holon_transports import CodecError
from holon_transports.codec import Decoder, Encoder, Limits, register_message

from holon_actors.errors import ConfigError


@register_message
@dataclass(frozen=True)
class Node:
    below: Node | None = None


@pytest.mark.parametrize("options", [{"depth_max": 0}, {"items_max": "1"}, {"frame_max": 2**32}])
def test_a_limit_is_a_count(options: dict[str, Any]) -> None:
    with pytest.raises(ConfigError, match=next(iter(options))):
        Limits(**options)


def test_more_depth_than_works_is_refused() -> None:
    with pytest.raises(ConfigError, match="100"):
        Limits(depth_max=101)


def test_the_deepest_limit_works() -> None:
    limits = Limits(depth_max=100)
    listed: Any = 1
    for _ in range(50):
        listed = [{1: listed}]
    node = Node()
    for _ in range(99):
        node = Node(node)
    for value in (listed, node):
        decoder = Decoder(limits)
        [item] = decoder.items(Encoder(limits).pack((), value))
        assert decoder.value(*item) == value


def test_the_size_of_a_value_includes_its_buffers_but_not_those_of_earlier_values() -> None:
    encoder = Encoder(Limits(size_max=50_000))
    encoder.pack((), [bytes(20_000), bytes(20_000)])
    encoder.pack((), [bytes(20_000), bytes(20_000)])
    with pytest.raises(CodecError, match=r"600\d\d bytes in all: size_max is 50000"):
        encoder.pack((), [bytes(20_000), bytes(20_000), "x" * 20_000])
    assert len(encoder.take()) == 4


def test_other_limits_apply_to_later_values_of_the_same_session() -> None:
    encoder = Encoder()
    encoder.pack((), [Node(), "x" * 200])
    encoder.set_limits(Limits(frame_max=100))
    with pytest.raises(CodecError, match="frame_max is 100"):
        encoder.pack((), "x" * 200)
    assert encoder.classes == 1
