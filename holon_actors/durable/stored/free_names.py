"""Descriptors for those names of `StoredActor` that older programs may have used for their own.

A class that has its own `send`, `submit`, `emit` or `ref` keeps it, even in a base that comes after
`StoredActor`. That base is searched at each call, so `super()` and mocks find what they always did.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import update_wrapper
from inspect import getattr_static, isdatadescriptor
from types import FunctionType
from typing import TYPE_CHECKING, Any, overload

from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.kernel.handlers import Fallback, find_member
from holon_actors.actors.kernel.ref import ActorRef

if TYPE_CHECKING:
    from holon_actors.actors import StoredRef

_FREE_NAMES = ("send", "submit", "emit", "ref")
_REF_OF_ACTOR = getattr_static(Actor, "ref")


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


def _takes_assignments(member: object) -> bool:
    return isdatadescriptor(member)


class _LaterMember(Fallback):
    """Stands in a class for the member of a later base, which it looks up at each use.

    A further base or a mock may replace a property by a plain value. So this also follows Python's
    rules for a member that takes no assignments.
    """

    def __init__(self, owner: type, name: str) -> None:
        self._owner = owner
        self._name = name

    def _find(self, cls: type) -> Any:
        bases = cls.__mro__
        return find_member(bases[bases.index(self._owner) :], self._name)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        member = self._find(owner or type(instance))
        attributes = {} if instance is None else vars(instance)
        if self._name in attributes and not _takes_assignments(member):
            return attributes[self._name]
        bind = getattr(type(member), "__get__", None)
        return member if bind is None else bind(member, instance, owner)

    def __set__(self, instance: object, value: object) -> None:
        member = self._find(type(instance))
        if _takes_assignments(member):
            member.__set__(instance, value)
        else:
            vars(instance)[self._name] = value

    def __delete__(self, instance: object) -> None:
        member = self._find(type(instance))
        if _takes_assignments(member):
            member.__delete__(instance)
        elif self._name in vars(instance):
            del vars(instance)[self._name]
        else:
            raise AttributeError(self._name)


def expose_later_members(cls: type) -> None:
    """Let assignments work for the members of later bases, as they reach only the first member."""
    for name in _FREE_NAMES:
        member = find_member(cls.__mro__, name)
        if not isinstance(getattr_static(cls, name), Fallback) or member is _REF_OF_ACTOR:
            continue
        if _takes_assignments(member) or name == "ref":
            setattr(cls, name, _LaterMember(cls, name))
