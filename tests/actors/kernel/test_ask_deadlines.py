"""The timers that asks and the calls of Raft clients share."""

from __future__ import annotations

import asyncio

from holon_actors.actors.kernel.asks.deadlines import AskDeadlines
from tests.actors.kit import virtual


def recording() -> tuple[AskDeadlines, list[tuple[str, float, float]]]:
    """Return deadlines, and the list of each expired call with its time limit and the time."""
    loop = asyncio.get_running_loop()
    started_at = loop.time()
    expired: list[tuple[str, float, float]] = []

    def error_of(call: str, _message: None, timeout_s: float) -> Exception:
        expired.append((call, timeout_s, round(loop.time() - started_at, 3)))
        return TimeoutError(call)

    return AskDeadlines(loop, error_of), expired


def add(deadlines: AskDeadlines, call: str, timeout_s: float) -> asyncio.Future[None]:
    answer: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    deadlines.bucket(timeout_s).add(answer, call, None)
    return answer


@virtual
async def test_calls_run_out_in_time_and_only_if_they_are_still_there() -> None:
    deadlines, expired = recording()
    late, first = add(deadlines, "late", 2.0), add(deadlines, "first", 1.0)
    gone = add(deadlines, "gone", 1.0)
    add(deadlines, "answered", 1.0).set_result(None)
    await asyncio.sleep(0.5)
    second = add(deadlines, "second", 1.0)
    deadlines.bucket(1.0).discard(gone)
    await asyncio.sleep(5)
    assert expired == [("first", 1.0, 1.0), ("second", 1.0, 1.5), ("late", 2.0, 2.0)]
    assert [str(each.exception()) for each in (first, second, late)] == ["first", "second", "late"]


@virtual
async def test_nothing_is_left_of_time_outs_that_nobody_uses_any_more() -> None:
    deadlines, _ = recording()
    for timeout_s in range(1, 51):
        deadlines.bucket(timeout_s).discard(add(deadlines, "call", timeout_s))
    await asyncio.sleep(100)
    assert not deadlines._buckets


@virtual
async def test_cancelled_deadlines_run_out_no_more() -> None:
    deadlines, expired = recording()
    add(deadlines, "call", 1.0)
    deadlines.cancel()
    await asyncio.sleep(5)
    assert not expired
