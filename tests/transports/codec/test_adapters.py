"""Values of the standard library, and what happens when an adapter or its library is missing."""

from __future__ import annotations

import array
import datetime as dt
import ipaddress
import os
import subprocess
import sys
from collections import ChainMap, Counter, OrderedDict, defaultdict, deque
from fractions import Fraction
from pathlib import Path, PurePosixPath, PureWindowsPath
from types import MappingProxyType, SimpleNamespace
from typing import Any
from zoneinfo import ZoneInfo

import msgpack
import numpy as np
import pandas as pd
import polars as pl
import pytest
from holon_transports.codec import Decoder, Encoder, dumps, loads
from holon_transports.errors import CodecError
from pydantic import HttpUrl

REORDERED = OrderedDict(a=1, b=2)
REORDERED.move_to_end("a")


@pytest.mark.parametrize(
    "value",
    [
        Path("logs/a.txt"),
        Path(os.fsdecode(b"caf\xe9")),
        PurePosixPath("/a"),
        PureWindowsPath("C:/Users/ada"),
        Counter({("a", 1): 2, "b": -1, "c": 0}),
        deque([1, Path("a")], maxlen=3),
        deque(),
        REORDERED,
        defaultdict(list, a=[1]),
        defaultdict(Counter, a=Counter("aab")),
        defaultdict(None),
        ChainMap({"a": 1}, {"a": 2}),
        MappingProxyType({"a": 1}),
        SimpleNamespace(a=1),
        range(10**30, 0, -7),
        slice(None, 3),
        1.5 - 2j,
        Fraction(1, 3),
        array.array("d", range(5_000)),
        dt.UTC,
        ZoneInfo("Europe/Berlin"),
        ipaddress.ip_network("10.0.0.0/8"),
        ipaddress.ip_address("::1"),
        HttpUrl("https://example.org/a?b=1"),
        {Path("a"): {Fraction(1, 2)}},
    ],
    ids=lambda value: type(value).__name__,
)
def test_a_value_arrives_as_it_was(value: Any) -> None:
    for sent in (value, [{"key": (value,)}]):
        back = loads(dumps(sent))
        assert (type(back), repr(back)) == (type(sent), repr(sent))


def test_a_defaultdict_with_a_function_is_rejected() -> None:
    with pytest.raises(CodecError, match=r"factory <lambda> .* convert it with dict\(\)"):
        dumps(defaultdict(lambda: 1))


def edited(value: Any, *, name: str | None = None, fields: list[Any] | None = None) -> bytes:
    """Return an encoded value with another name or other fields."""
    unpacker = msgpack.Unpacker(strict_map_key=False)
    unpacker.feed(dumps(value))
    definition, item = unpacker
    definition[1][0] = name or definition[1][0]
    return msgpack.packb(definition) + msgpack.packb([1, fields or item[1]])


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (edited(defaultdict(list), fields=["exit", {}]), "KeyError"),
        (edited(deque(), fields=["abc", None]), "deque.items: list.* is declared here"),
        (edited(Path(), name="pathlib.WindowsPath"), "send a PureWindowsPath"),
        (edited(Path(), name="antigravity.Path"), "this version of Holon does not know"),
    ],
    ids=["factory", "items", "system", "name"],
)
def test_a_received_value_that_cannot_be_made_is_rejected(data: bytes, reason: str) -> None:
    with pytest.raises(CodecError, match=reason):
        loads(data)


def test_a_value_without_an_adapter_does_not_affect_the_others_of_its_frame() -> None:
    decoder = Decoder()
    unknown, known = decoder.items(edited(Path(), name="later.Thing") + Encoder().pack((), [1]))
    with pytest.raises(CodecError, match=r"later\.Thing"):
        decoder.value(*unknown)
    assert decoder.value(*known) == [1]


RECEIVER = """
import sys
sys.modules["pyarrow"] = sys.modules["polars"] = None
from holon_transports.codec import dumps, loads
array, *tables = loads(sys.stdin.buffer.read())
assert "numpy" not in sys.modules
print(loads(array).sum())
for table in tables:
    try:
        loads(table)
    except ValueError as error:
        print(error)
try:
    dumps(sys.modules["pandas"].Series([1]))
except ValueError as error:
    print(error)
"""


@pytest.mark.system
def test_a_library_is_imported_when_its_value_arrives_and_a_missing_one_is_named() -> None:
    values = [np.ones(3), pl.Series([1]), pd.Series([1])]
    done = subprocess.run(
        [sys.executable, "-c", RECEIVER],
        input=dumps([dumps(value) for value in values]),
        capture_output=True,
        check=True,
    )
    total, polars, received, sent = done.stdout.decode().splitlines()
    assert total == "3.0"
    assert polars.endswith("pip install polars")
    assert received.endswith("pip install 'holon-actors[tables]'")
    assert sent == received
