"""The log as people see it."""

from __future__ import annotations

from typing import Any

import pytest

from holon_actors.distributed.consensus.apply import entry_codec as entries
from holon_actors.distributed.consensus.apply.entry_text import log_line
from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.entries import Entry, EntryKind


def command(*values: Any) -> bytes:
    body = entries.CommandPacker(64 << 20)
    for number, value in enumerate(values, 1):
        body.add(number, value)
    return entries.command_entry(7, 1, 0.0, (), body.data())


@pytest.mark.parametrize(
    ("kind", "data", "name", "text"),
    [
        (EntryKind.NOOP, b"", "noop", ""),
        (
            EntryKind.CONFIGURATION,
            Configuration(("a", "b"), ("a",), ("c",)).encode(),
            "configuration",
            "voters a, b; outgoing a; learners c",
        ),
        (EntryKind.COMMAND, entries.open_entry(9, 0.0), "open", ""),
        (EntryKind.COMMAND, entries.close_entry(9, 0.0), "close", "session 9"),
        (EntryKind.COMMAND, entries.clock_entry(1.5), "clock", "1.500 s"),
        (EntryKind.COMMAND, command("x", 1), "command", "session 7: 'x', 1"),
        (EntryKind.COMMAND, command(*range(9)), "command", "session 7: 0, 1, 2, and 6 more"),
        (EntryKind.COMMAND, b"", "unreadable", "the declared length exceeds the data"),
    ],
    ids=["noop", "members", "open", "close", "clock", "command", "commands", "unreadable"],
)
def test_an_entry_is_one_line(kind: int, data: bytes, name: str, text: str) -> None:
    line = log_line(Entry(3, 2, kind, data))
    assert (line.index, line.term, line.size) == (3, 2, len(data))
    assert (line.kind, line.text) == (name, text)


def test_a_long_text_is_cut_and_a_large_entry_not_even_read(monkeypatch) -> None:
    assert len(log_line(Entry(1, 1, EntryKind.COMMAND, command("x" * 9_000))).text) == 500
    data = command(bytes(5 << 20))
    monkeypatch.setattr(entries.EntryReader, "read", None)
    assert "too large" in log_line(Entry(1, 1, EntryKind.COMMAND, data)).text
