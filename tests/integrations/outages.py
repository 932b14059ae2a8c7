"""How long tests keep a server away, and how a consumer shows that."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence

import pytest

from holon_actors.integrations.consuming import liveness
from holon_actors.integrations.consuming.consumer import Consumer
from holon_actors.integrations.consuming.session import Session
from holon_actors.integrations.consuming.source import Message, Source
from tests.support.soak import SOAK
from tests.support.waiting import until

__all__ = ["OUTAGE_S", "hang_first_session", "silent_s", "wait_out_outage"]

OUTAGE_S = 75.0 if SOAK > 1 else 2.0  # the long one has a look for progress after a full minute
_PROBE_FAILED = "a new connection to the broker"


def silent_s(consumer: Consumer) -> float:
    """Return for how long the broker has not answered, by the metrics."""
    (found,) = re.findall(
        r"^holon_consumer_silent_seconds\{.*\} (\S+)$", consumer.metrics(), re.MULTILINE
    )
    return float(found)


async def wait_out_outage(consumer: Consumer, caplog: pytest.LogCaptureFixture) -> None:
    """Wait until the silence of a server that was just killed has grown by `OUTAGE_S`, and probes
    have failed. In the short outage, one probe that succeeds would end the session.
    """
    least = silent_s(consumer) + OUTAGE_S
    session, before = consumer._session, caplog.text.count(_PROBE_FAILED)
    with pytest.MonkeyPatch.context() as monkeypatch:
        if SOAK <= 1:
            monkeypatch.setattr(liveness, "LOOK_S", 0.1)
            monkeypatch.setattr(liveness, "STUCK_S", 0.0)
        await until(lambda: silent_s(consumer) > least, OUTAGE_S + 30.0)
        await until(lambda: caplog.text.count(_PROBE_FAILED) >= before + 2, 60.0)
    assert consumer._session is session


def hang_first_session(kind: type[Source], monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the first source that reads never return. Only that one is stuck at once."""
    read, hanging = kind.read, list[Source]()

    async def read_or_hang(source: Source, session: Session) -> Sequence[Message]:
        if hanging:
            return await read(source, session)
        hanging.append(source)
        with pytest.MonkeyPatch.context() as meanwhile:
            meanwhile.setattr(liveness, "STUCK_S", 0.0)
            return await asyncio.Future()

    monkeypatch.setattr(liveness, "LOOK_S", 0.1)
    monkeypatch.setattr(kind, "read", read_or_hang)
