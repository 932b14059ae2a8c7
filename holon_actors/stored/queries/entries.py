"""Lists and searches the entries of a `StoredDict`, without the user's classes.

An entry's row is found by its *number*, which keeps the order of the dict. No index has the keys,
so a search reads the rows in turn, and one call reads only so many of them.
"""

import json
from dataclasses import dataclass
from typing import Any

from holon_transports.errors import CodecError

from holon_actors.persistence.codec import values
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import Name, keys, unpack
from holon_actors.stored.states.revalidation import loaded_form
from holon_actors.stored.states.stored_fields import Link

_READ_ROWS_MAX = 2_000
_READ_BYTES = 2 << 20
_SEARCH_READS_MAX = 50


@dataclass(frozen=True, slots=True)
class EntryInfo:
    """An entry as JSON data."""

    number: int
    key: Any
    value: Any


@dataclass(frozen=True, slots=True)
class EntryPage:
    """Some entries. `next` is the `after` of the next page, or None at the end of the dict."""

    entries: list[EntryInfo]
    next: int | None


async def find_entries(
    connection: StoreConnection,
    name: Name,
    link: Link,
    limit: int,
    text: str = "",
    after: int | None = None,
) -> EntryPage:
    """Return the entries behind the number `after` whose keys contain a text, in any case. A page
    may have fewer than `limit`, and still a next one. Raises `StoreUnavailable`.
    """
    prefix = name.entries(link.table_id)
    fitting_count = 1 + _READ_BYTES * link.size // max(link.byte_count, 1)
    row_count = min(fitting_count, _READ_ROWS_MAX if text else limit + 1)
    entries: list[EntryInfo] = []
    for _ in range(_SEARCH_READS_MAX):
        start = prefix + keys.number(0 if after is None else after + 1)
        async with connection.time_limit():
            snapshot = await connection.read([keys.under(prefix, row_count)._replace(start=start)])
        (rows,) = snapshot.rows
        for row in rows:
            number, stored_key, _, stored_value, *_ = unpack(row.value)
            key = _load(stored_key)
            if _contains(key, text):
                if len(entries) == limit:
                    return EntryPage(entries, after)
                entries.append(EntryInfo(number, key, _load(stored_value)))
            after = number
        if len(rows) < row_count:
            return EntryPage(entries, None)
    return EntryPage(entries, after)


def _load(stored: Any) -> Any:
    try:
        return loaded_form(stored, values.load_for_operator)
    except CodecError as error:
        return f"<{type(error).__name__}: {error}>"


def _contains(key: Any, text: str) -> bool:
    """Return whether a key has a text: a string as it is, and any other key as JSON."""
    key_text = key if isinstance(key, str) else json.dumps(key, ensure_ascii=False, default=repr)
    return text.casefold() in key_text.casefold()
