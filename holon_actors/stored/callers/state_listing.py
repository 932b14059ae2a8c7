"""The caller's end of `Cluster.list`. It needs no store: it asks a host for one page at a time.

The caller keeps the position, so any ask may be repeated on any host. `hosting.state_pages` is the
other end.
"""

from collections.abc import AsyncGenerator, Iterator
from functools import partial
from typing import Any

from holon_actors.actors.keyed.router import KeyRef
from holon_actors.actors.keyed.stored_messages import ListStates, StatePage
from holon_actors.persistence.codec import values
from holon_actors.stored.history.history_reading import ask_any_host
from holon_actors.stored.states.declarations import allow_classes_of
from holon_actors.typed_values.setting_checks import require

_FIRST_PAGE_KEYS = 64  # Later pages grow while their states are small.


class StateListing:
    """One call of `list`. `ref` is that of any key. The constructor raises `ConfigError`."""

    def __init__(self, ref: KeyRef, prefix: str, after: str | None) -> None:
        require("list(prefix)", prefix, isinstance(prefix, str), "a string")
        require("list(after)", after, isinstance(after, str | None), "a key, or None")
        cls: Any = ref._actor_class
        if not isinstance(cls, str):
            allow_classes_of(cls)
        self._ref = ref
        # A member of a `StrEnum` would be sent with its class.
        prefix = str.__str__(prefix)
        plain_after = None if after is None else str.__str__(after)
        self._request: ListStates | None = ListStates(prefix, plain_after, _FIRST_PAGE_KEYS)

    async def read_all(self) -> AsyncGenerator[tuple[str, Any]]:
        """See `Cluster.list`."""
        while (states := await self.take_states()) is not None:
            for keyed_state in states:
                yield keyed_state

    async def take_states(self) -> Iterator[tuple[str, Any]] | None:
        """Return the next states, which may be none, or None at the end."""
        request = self._request
        if request is None:
            return None
        page: StatePage = await ask_any_host(self._ref, request, None)
        self._request = None
        if page.after is not None:
            # A page without states may be followed by many more deleted keys.
            limit = 4 * (len(page.keys) or min(request.limit, 1_000))
            self._request = ListStates(request.prefix, page.after, max(limit, _FIRST_PAGE_KEYS))
        load = partial(values.load_reply, by_name=isinstance(self._ref._actor_class, str))
        return zip(page.keys, map(load, page.states), strict=True)
