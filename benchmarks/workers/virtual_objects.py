"""Stored actors, or with the option `restate` virtual objects, from a caller's process."""

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, closing, suppress
from functools import partial
from uuid import uuid4

import psutil

from benchmarks.workers._keyed import KEYS, call_concurrently
from benchmarks.workers._objects import SEAT_COUNT, Side
from benchmarks.workers._serve import has_orders, on_loop, options, serve
from benchmarks.workers._server_process import POLL_S, tree_cpu_s

_KEYS = KEYS[:2_000]
_WARM_READS = 4  # Each key is read so often before the measurement.
_SEATS_PER_CALL = 500
_LAST_COMMITS_S = 0.05  # What a store does this soon after the last reply counts too.


def _start_side() -> AbstractAsyncContextManager[Side]:
    if "restate" in options():
        from benchmarks.workers._objects_restate import start_side
    else:
        from benchmarks.workers._objects_holon import start_side
    return start_side(has_orders=has_orders())


def _pick_key(number: int) -> str:
    return _KEYS[number % len(_KEYS)]


async def _wait_for_reply(side: Side) -> None:
    while True:
        with suppress(Exception):
            await side.add("probe", 1)
            return
        await asyncio.sleep(POLL_S)


async def _measure_cpu(
    side: Side, call: Callable[[int], Awaitable[object]], count: int, amount: int, *, alone: bool
) -> float:
    """Return the CPU time of one call, which adds `amount` to the sum of all keys."""
    await _wait_for_reply(side)
    await call_concurrently(call, len(_KEYS))
    used_s = await _measure_calls(call, count, alone=alone)
    totals = await call_concurrently(lambda number: side.add(_KEYS[number], 0), len(_KEYS))
    if sum(totals) != amount * (len(_KEYS) + count):
        sys.exit("the totals of the keys differ from the number of calls")
    return used_s


async def _measure_calls(
    call: Callable[[int], Awaitable[object]], count: int, *, alone: bool
) -> float:
    before_s = tree_cpu_s(psutil.Process())
    if alone:
        for number in range(count):
            await call(number)
    else:
        await call_concurrently(call, count)
    await asyncio.sleep(_LAST_COMMITS_S)
    return (tree_cpu_s(psutil.Process()) - before_s) / count


async def _read(count: int) -> float:
    async with _start_side() as side:

        async def read(number: int) -> None:
            if await side.read(_pick_key(number)) != 1:
                sys.exit("a read has another total than was written")

        await _wait_for_reply(side)
        await call_concurrently(lambda number: side.add(_KEYS[number], 1), len(_KEYS))
        await call_concurrently(read, _WARM_READS * len(_KEYS))
        return await _measure_calls(read, count, alone=False)


async def _write_entry(count: int) -> float:
    async with _start_side() as side:

        async def book(number: int) -> None:
            # The step is a prime, so each round reaches all seats.
            if await side.book(number * 7_919 % SEAT_COUNT) != 1 + number // SEAT_COUNT:
                sys.exit("a seat has another count than its bookings")

        await _wait_for_reply(side)
        for start in range(0, SEAT_COUNT, _SEATS_PER_CALL):
            await side.add_seats(start, start + _SEATS_PER_CALL)
        return await _measure_calls(book, count, alone=True)


async def _write(count: int, *, has_ids: bool = False, alone: bool = False) -> float:
    async with _start_side() as side:

        def write(number: int) -> Awaitable[int]:
            return side.add(_pick_key(number), 1, uuid4().hex if has_ids else None)

        return await _measure_cpu(side, write, count, 1, alone=alone)


class _Receipts(asyncio.DatagramProtocol):
    """Waits for the datagrams of `report_receipt`."""

    def __init__(self) -> None:
        self.waiters: dict[str, asyncio.Event] = {}

    def datagram_received(self, data: bytes, _address: object) -> None:
        self.waiters[data.decode()].set()


async def _transfer(count: int) -> float:
    loop = asyncio.get_running_loop()
    transport, receipts = await loop.create_datagram_endpoint(_Receipts, ("127.0.0.1", 0))
    _, port = transport.get_extra_info("sockname")
    with closing(transport):
        async with _start_side() as side:

            async def transfer(number: int) -> None:
                target = _pick_key(number + len(_KEYS) // 2)
                receipt = receipts.waiters[target] = asyncio.Event()
                await side.transfer(_pick_key(number), target, port)
                await receipt.wait()

            return await _measure_cpu(side, transfer, count, 0, alone=False)


async def _start(_count: int) -> float:
    starting = _start_side()  # The imports of the caller do not count.
    began_at = time.monotonic()
    async with starting as side:
        await _wait_for_reply(side)
        return time.monotonic() - began_at


async def _kill(_count: int) -> float:
    async with _start_side() as side:
        await _wait_for_reply(side)
        began_at = time.monotonic()
        side.restart_host()
        await _wait_for_reply(side)
        return time.monotonic() - began_at


def _main() -> None:
    if "restate" in options():
        from benchmarks.workers._objects_restate import isolate

        isolate()
    serve(
        {
            "objects-write": on_loop(_write),
            "objects-id": on_loop(partial(_write, has_ids=True)),
            "objects-write-1": on_loop(partial(_write, alone=True)),
            "objects-read": on_loop(_read),
            "objects-entry": on_loop(_write_entry),
            "objects-transfer": on_loop(_transfer),
            "objects-start": on_loop(_start),
            "objects-kill": on_loop(_kill),
        }
    )


if __name__ == "__main__":
    _main()
