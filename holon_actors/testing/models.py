"""Models of common objects, for `check_linearizable`.

A call is a tuple of a name and arguments. Each class lists its calls and their results; any other
call raises `UnknownCall`. States are immutable. Your own models need no base class, only the
methods of `Model`.
"""

from collections.abc import Hashable, Iterable, Mapping
from typing import Any

from holon_actors.testing.errors import UnknownCall

__all__ = ["Counter", "FifoQueue", "KeyValue", "Lock", "Register"]


class Register:
    """A single value. Its calls and results:

    - `("read",)`: the value;
    - `("write", value)`: None;
    - `("cas", expected, new)`: True if the value was `expected`. It is then replaced by `new`.

    `value` is the initial value.
    """

    def __init__(self, value: Any = None) -> None:
        self._value = value

    def initial(self) -> Any:
        """Return the initial value."""
        return self._value

    def apply(self, state: Any, call: Any) -> tuple[Any, Any]:
        """Return the value after `call`, and the call's result. Raises `UnknownCall`."""
        match call:
            case ("read",):
                return state, state
            case ("write", value):
                return value, None
            case ("cas", expected, new):
                return (new, True) if state == expected else (state, False)
        raise UnknownCall("Register", call, "('read',), ('write', value), ('cas', expected, new)")


class KeyValue:
    """A map from keys to values. Each key is checked alone, and a missing key reads as None. Its
    calls and results:

    - `("get", key)`: the value;
    - `("put", key, value)`: None;
    - `("delete", key)`: None;
    - `("cas", key, expected, new)`: True if the value was `expected`. It is then replaced by `new`.

    `items` is the initial content.
    """

    def __init__(self, items: Mapping[Any, Any] | None = None) -> None:
        self._items = tuple((items or {}).items())

    def initial(self) -> tuple[tuple[Any, Any], ...]:
        """Return the initial items."""
        return self._items

    def partition(self, call: Any) -> Hashable:
        """Return the key of a call. Raises `UnknownCall` if the call has no key."""
        match call:
            case (_, key, *_):
                return key  # type: ignore[no-any-return]
        raise self._unknown(call)

    def apply(self, state: tuple[tuple[Any, Any], ...], call: Any) -> tuple[Any, Any]:
        """Return the items after `call`, and the call's result. Raises `UnknownCall`."""
        match call:
            case ("get", key):
                return state, _value(state, key)
            case ("put", key, value):
                return _changed(state, key, value), None
            case ("delete", key):
                return _changed(state, key, None), None
            case ("cas", key, expected, new):
                if _value(state, key) == expected:
                    return _changed(state, key, new), True
                return state, False
        raise self._unknown(call)

    @staticmethod
    def _unknown(call: Any) -> UnknownCall:
        supported = (
            "('get', key), ('put', key, value), ('delete', key), ('cas', key, expected, new)"
        )
        return UnknownCall("KeyValue", call, supported)


def _value(items: tuple[tuple[Any, Any], ...], wanted: Any) -> Any:
    return next((value for key, value in items if key == wanted), None)


def _changed(items: tuple[tuple[Any, Any], ...], changed: Any, value: Any) -> tuple[Any, ...]:
    """Return the items with a new value for the key `changed`. None removes that key."""
    unchanged = tuple((key, old) for key, old in items if key != changed)
    return unchanged if value is None else (*unchanged, (changed, value))


class Counter:
    """A number, initially `value`. Its calls and results:

    - `("read",)`: the number;
    - `("add", amount)`: the number after the addition.
    """

    def __init__(self, value: float = 0) -> None:
        self._value = value

    def initial(self) -> float:
        """Return the initial number."""
        return self._value

    def apply(self, state: float, call: Any) -> tuple[float, Any]:
        """Return the number after `call`, and the call's result. Raises `UnknownCall`."""
        match call:
            case ("read",):
                return state, state
            case ("add", amount):
                return state + amount, state + amount
        raise UnknownCall("Counter", call, "('read',), ('add', amount)")


class Lock:
    """A mutex that is not reentrant, and initially free. Its calls and results:

    - `("acquire", owner)`: True if the lock was free. It then belongs to `owner`.
    - `("release", owner)`: True if the lock belonged to `owner`. It is then free.

    Record an `acquire` that waits until the lock is free as a call with the result True.
    """

    def initial(self) -> tuple[Any, ...]:
        """Return the empty tuple, the state of a free lock. The state of a lock that is held is a
        tuple of its owner.
        """
        return ()

    def apply(self, state: tuple[Any, ...], call: Any) -> tuple[tuple[Any, ...], Any]:
        """Return the state after `call`, and the call's result. Raises `UnknownCall`."""
        match call:
            case ("acquire", owner):
                return (state, False) if state else ((owner,), True)
            case ("release", owner):
                return ((), True) if state == (owner,) else (state, False)
        raise UnknownCall("Lock", call, "('acquire', owner), ('release', owner)")


class FifoQueue:
    """An unbounded queue, which initially holds `items`. Its calls and results:

    - `("put", item)`: None;
    - `("get",)`: the oldest item, which is removed, or None if the queue is empty.

    The order of overlapping puts is known only when their items are taken, and until then the check
    has to try every order: use short histories or few clients.
    """

    def __init__(self, items: Iterable[Any] = ()) -> None:
        self._items = tuple(items)

    def initial(self) -> tuple[Any, ...]:
        """Return the initial items, oldest first."""
        return self._items

    def apply(self, state: tuple[Any, ...], call: Any) -> tuple[tuple[Any, ...], Any]:
        """Return the items after `call`, and the call's result. Raises `UnknownCall`."""
        match call:
            case ("put", item):
                return (*state, item), None
            case ("get",):
                return (state[1:], state[0]) if state else (state, None)
        raise UnknownCall("FifoQueue", call, "('put', item), ('get',)")
