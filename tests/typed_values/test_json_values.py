from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from holon_actors.typed_values.json_values import (
    MARK,
    JsonFloat,
    bytes_of,
    bytes_text,
    escape_bytes,
    exact_json,
    mark_bytes,
    read_float,
    with_marks,
    without_marks,
)


@pytest.mark.parametrize("text", ["1.50", "1e5", "1234567890123456.78", "0.1000000000000000055"])
def test_a_number_keeps_digits_that_a_float_loses(text: str) -> None:
    number = read_float(text)
    assert isinstance(number, JsonFloat)
    assert number == float(text)
    assert number.text == text
    assert type(without_marks([number])[0]) is float


def test_a_number_that_a_float_holds_is_a_plain_float() -> None:
    assert type(read_float("0.1")) is float


def written(value: Any, **options: Any) -> str:
    return escape_bytes(json.dumps(with_marks(value), **options))


@given(st.binary(max_size=20), st.booleans())
def test_bytes_can_be_told_from_text_and_are_the_same_text_to_others(
    data: bytes, ensure_ascii: bool
) -> None:
    base64 = bytes_text(data)
    text = written({"data": [base64], base64: str(base64)}, ensure_ascii=ensure_ascii)
    assert json.loads(text) == {"data": [base64], base64: base64}

    marked = json.loads(mark_bytes(text))
    assert without_marks(marked) == json.loads(text)
    if data:
        assert bytes_of(marked["data"][0]) == data
        assert marked[MARK + base64] == base64


@pytest.mark.parametrize(
    "text",
    [
        '"aGk="',
        r'"\u0061Gk"',  # no base64
        r'"\u0027Gk="',  # an escape that other programs write
        r'"say \"\u0061Gk="',
        r'"\u00e4Gk="',
    ],
)
def test_other_texts_are_not_marked(text: str) -> None:
    assert mark_bytes(text) == text


def test_json_can_be_written_without_a_loss() -> None:
    text = '{"a": [0.10, 1234567890123456.780, "\\u0061Gk=", "x"], "b": 1.5}'
    value = json.loads(mark_bytes(text), parse_float=read_float)
    assert exact_json(value) == text
    number = read_float("1_000.50")  # as YAML and TOML have it
    assert exact_json([number]) == "[1000.50]"
