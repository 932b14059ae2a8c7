"""Shows a job the durable versions of an agent's tools, servers or handoffs.

The agent keeps the list that its program has given it. A job's code may still change that list, as
with `agent.tools.append(tool)`, so the view passes each change on.
"""

from collections.abc import Callable
from typing import Any


def _passed_on(change: Callable[..., Any]) -> Any:
    def change_both(view: ListView, *args: Any, **kwargs: Any) -> Any:
        result = change(view, *args, **kwargs)
        view.update_source()
        return result

    return change_both


class ListView(list[Any]):
    """The result of `convert` for each item of `source`."""

    def __init__(self, source: list[Any], convert: Callable[[Any], Any]) -> None:
        super().__init__(map(convert, source))
        self._source = source
        self._originals = dict(zip(map(id, self), source, strict=True))

    def update_source(self) -> None:
        """Give the source the items that the view has now."""
        self._source[:] = [self._originals.get(id(item), item) for item in self]

    def __reduce_ex__(self, protocol: object) -> tuple[Any, ...]:
        return list, (list(self),)  # A change of a copy must not reach the source.

    append = _passed_on(list.append)
    clear = _passed_on(list.clear)
    extend = _passed_on(list.extend)
    insert = _passed_on(list.insert)
    pop = _passed_on(list.pop)
    remove = _passed_on(list.remove)
    reverse = _passed_on(list.reverse)
    sort = _passed_on(list.sort)
    __delitem__ = _passed_on(list.__delitem__)
    __iadd__ = _passed_on(list.__iadd__)
    __setitem__ = _passed_on(list.__setitem__)
