"""Events, from the parts in which they come."""

from __future__ import annotations

import pytest

from holon_actors.integrations.http.client import EventReader

BODY = (
    b'data: 1\n\n:\n\ndata: "a: b"\r\n\r\nevent: error\ndata: [\ndata:]\n\ndata: 2\n\ndata: half\n'
)


@pytest.mark.parametrize("size", [1, 2, 3, 7, len(BODY)])
def test_events_are_the_same_wherever_the_body_is_cut(size: int) -> None:
    reader = EventReader()
    parts = [BODY[at : at + size] for at in range(0, len(BODY), size)]
    events = [event for part in parts for event in reader.read(part)]
    assert events == [("", b"1"), ("", b'"a: b"'), ("error", b"[\n]"), ("", b"2")]
