"""What the tests of the stores share."""

from __future__ import annotations

import asyncio
import traceback
from contextlib import closing

from holon_actors.storage.addresses import store_at
from holon_actors.storage.store import ABSENT, Range, Row, Store, StoreFailure, Write

ALL = Range(b"", b"\xff" * 601)


def opened(address, **options) -> closing[Store]:
    return closing(store_at(address, **options))


def insert(key: bytes, value: bytes = b"v", **changes) -> Write:
    return Write(key, ABSENT, 1, value, **changes)


def single(key: bytes) -> Range:
    return Range(key, key + b"\0")


async def rows_of(store: Store, wanted: Range = ALL) -> list[Row]:
    return list((await store.read([wanted])).rows[0])


async def keys_of(store: Store) -> list[bytes]:
    return [row.key for row in await rows_of(store)]


def fill(address, *keys: bytes) -> None:
    """Create a store with some rows, and close it."""
    with opened(address) as store:
        assert all(asyncio.run(store.commit([insert(key) for key in keys])))


async def increment(store: Store, key: bytes) -> None:
    """Add one to the stamp of a row, with a compare-and-set."""
    while True:
        stamp = sum(row.stamp for row in await rows_of(store, single(key)))
        if await store.commit([Write(key, stamp, stamp + 1, b"")]) == [True]:
            return


async def all_fail(*operations) -> list[str]:
    """Run operations concurrently, and return the messages of their `StoreFailure`s."""
    errors = await asyncio.gather(*operations, return_exceptions=True)
    assert {type(error) for error in errors} == {StoreFailure}, errors
    return list(map(str, errors))


def whole_text(error: BaseException | None) -> str:
    """Return the text of an error and its chain, also of the parts that a traceback hides."""
    if error is None:
        return ""
    own = "".join(traceback.format_exception_only(error)) + repr(error)
    return own + whole_text(error.__cause__) + whole_text(error.__context__)
