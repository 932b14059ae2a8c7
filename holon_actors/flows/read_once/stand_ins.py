"""What the stand-ins for iterators and for files have in common: they pass on what a reader does,
and they delay its `close()` until no other reader needs the input.

A *stand-in* is what one reader, such as an attempt or a branch, gets in place of the input.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import Any, ClassVar


class SharedInput:
    """An iterator or a file that several readers use.

    Its *users* are the open stand-ins, and the calls that may still make new ones.
    """

    def __init__(self, target: Any) -> None:
        self.target = target
        self.users: set[int] = set()  # Only ids are stored, so that the set keeps no user alive.
        self.is_close_requested = False

    def release(self, user: object) -> None:
        """Remove a user. After the last one, close the input if a reader has asked for that."""
        self.users.discard(id(user))
        if self.is_close_requested and not self.users and hasattr(self.target, "close"):
            self.is_close_requested = False
            self.close()

    def close(self) -> None:
        """Close the input now."""
        self.target.close()


class StandIn:
    """Takes the place of an input for one reader. Its own attributes start with an underscore."""

    _kind: ClassVar[str]  # The result of `search.kind_of` for this class.

    def __init__(self, shared: SharedInput) -> None:
        self._shared: Any = shared
        shared.users.add(id(self))

    def __del__(self) -> None:
        self._shared.release(self)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return self._shared.target.__class__  # type: ignore[no-any-return]

    def __setattr__(self, name: str, value: Any) -> None:
        if name[0] == "_":
            self.__dict__[name] = value
        else:
            setattr(self._shared.target, name, value)

    def __eq__(self, other: object) -> bool:
        return other is self or other is self._shared.target

    def __hash__(self) -> int:
        return hash(self._shared.target)

    def __bool__(self) -> bool:
        return bool(self._shared.target)

    def __enter__(self) -> Any:
        target = self._shared.target
        entered = target.__enter__()
        return self if entered is target else entered

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the input, as soon as no other reader needs it."""
        self._shared.is_close_requested = True
        self._shared.release(self)

    def _len(self) -> int:
        return len(self._shared.target)

    def _getitem(self, key: Any) -> Any:
        return self._shared.target[key]


@lru_cache(1024)
def stand_in_class(base: type[StandIn], target_class: Any) -> Callable[..., Any]:
    """Return `base`, with `len()` and indexing if the target has them. Libraries test for these
    methods, so a stand-in must not have them otherwise.
    """
    optional = {"__len__": base._len, "__getitem__": base._getitem}
    methods = {name: method for name, method in optional.items() if hasattr(target_class, name)}
    return type(base.__name__, (base,), methods) if methods else base
