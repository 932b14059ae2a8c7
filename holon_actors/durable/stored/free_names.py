"""Descriptors for the names that `StoredActor` has got after programs could use them for their own.

A class that has its own `send`, `submit`, `emit` or `ref` keeps it, even in a base that comes after
`StoredActor`. That base is searched at each call, so `super()` and mocks find what they always did.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import update_wrapper
from inspect import getattr_static, isdatadescriptor
from types import FunctionType
from typing import TYPE_CHECKING, Any, overload
from weakref import WeakKeyDictionary

from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.kernel.handlers import Fallback
from holon_actors.actors.kernel.ref import ActorRef

if TYPE_CHECKING:
    from holon_actors.actors import StoredRef

_FREE_NAMES = ("send", "submit", "emit", "ref")
_REF_OF_ACTOR = getattr_static(Actor, "ref")

_copied_names: WeakKeyDictionary[type, set[str]] = WeakKeyDictionary()


class FallbackMethod(Fallback):
    """A method that gives way to the same name in a later base."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function: Any = function
        update_wrapper(self, function)  # type: ignore[arg-type]

    def __set_name__(self, owner: type, name: str) -> None:
        self._owner: Any = owner
        self._name = name

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        later_bases = super(self._owner, owner if instance is None else instance)
        return getattr(later_bases, self._name, self._function.__get__(instance, owner))

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """`mock.create_autospec` leaves `self` out of a signature only for a function."""
        return FunctionType

    def __getattr__(self, name: str) -> Any:
        return getattr(self._function, name)


class RefOfKey(Fallback):
    """On the class, `Order.ref(key)` names a key. On an actor, `self.ref` is that of any actor."""

    def __set_name__(self, owner: type, name: str) -> None:
        self._owner: Any = owner

    @overload
    def __get__(self, instance: None, owner: type) -> Callable[[str], StoredRef]: ...
    @overload
    def __get__(self, instance: Actor, owner: type | None = None) -> ActorRef[Any]: ...
    def __get__(self, instance: Any, owner: Any = None) -> Any:
        later_bases: Any = super(self._owner, owner if instance is None else instance)
        later = later_bases.ref
        return _KeyNamer(owner) if later is _REF_OF_ACTOR else later

    def __set__(self, instance: Actor, value: object) -> None:
        _REF_OF_ACTOR.__set__(instance, value)  # This raises.


class _KeyNamer:
    """The value of `Order.ref`."""

    def __init__(self, actor_class: type[Actor]) -> None:
        self._actor_class = actor_class

    def __call__(self, key: str) -> StoredRef:
        # Imported here, as a program may define a stored actor and use no keys.
        from holon_actors.actors.keyed import addresses  # noqa: PLC0415
        from holon_actors.actors.keyed.stored_ref import UnboundRef  # noqa: PLC0415

        name = addresses.check_name("ref", self._actor_class)
        valid_key = key if addresses.is_valid_key(key) else addresses.check_key(key)
        return UnboundRef(name, valid_key, self._actor_class)

    def __delete__(self, instance: object) -> None:
        """With this method, `mock.create_autospec` takes `ref` for a property. So a test can use
        any attribute of a mock's `self.ref`.
        """
        raise AttributeError("ref")


def expose_later_members(cls: type) -> None:
    """Copy to a new class those members of later bases that work only if Python finds them first.

    An assignment reaches only the first member. A base's copy may in turn hide what another base
    defines, so that member is copied too.
    """
    for name in _FREE_NAMES:
        owners = [base for base in cls.__mro__ if name in vars(base)]
        first = owners[0]
        definer = next((base for base in owners if _defines(base, name)), None)
        if definer in (None, first, Actor):
            continue
        member = vars(definer)[name]
        if _has_copy(first, name) or isdatadescriptor(member) or name == "ref":
            setattr(cls, name, member)
            _copied_names.setdefault(cls, set()).add(name)


def _defines(base: type, name: str) -> bool:
    return not (isinstance(vars(base)[name], Fallback) or _has_copy(base, name))


def _has_copy(base: type, name: str) -> bool:
    return name in _copied_names.get(base, ())
