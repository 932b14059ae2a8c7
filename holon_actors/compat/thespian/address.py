"""`ActorAddress`, the address of an actor as Thespian programs know it.

It wraps a Holon reference and forwards all of that reference's methods. It only adds Thespian's
attributes, and prints differently.
"""

from dataclasses import replace
from functools import wraps
from typing import Any

from holon_actors.actors import ActorRef, Address


class _AnyReference(type):
    """Lets `isinstance(ref, ActorAddress)` be true for every reference of Holon."""

    def __instancecheck__(cls, instance: object) -> bool:
        return isinstance(instance, ActorRef)


class ActorAddress(ActorRef[Any], metaclass=_AnyReference):
    """The address of an actor, and a reference to it: `address.tell(message)` and `await
    address.ask(message)` work as with any `holon_actors.ActorRef`.

    Equal to all other references to the actor, and a valid key of dictionaries.
    """

    __slots__ = ("ref", "system")
    _is_storable = False  # A reader would get a reference of Holon, and no such address.

    def __init__(self, ref: ActorRef[Any]) -> None:
        self.ref = ref
        self.system = ref.system

    @property
    def addressDetails(self) -> Address:
        """The parts of the address."""
        return self.ref.address

    @property
    def actorAddressString(self) -> str:
        """The address as a string, which is different for each actor."""
        return str(self)

    def __hash__(self) -> int:
        return hash(self.ref)

    def __eq__(self, other: object) -> bool:
        return self.ref == (other.ref if type(other) is ActorAddress else other)

    def __str__(self) -> str:
        # The uid is left out, because generated names are unique without it.
        return str(replace(self.ref.address, uid=None))

    def __reduce__(self) -> tuple[Any, ...]:
        return (address_of, (self.ref,))


def _forwarding(name: str, member: Any) -> Any:
    """Return a method or property that uses the one of the reference behind an address."""
    if isinstance(member, property):
        return property(lambda self: getattr(self.ref, name), doc=member.__doc__)

    @wraps(member)
    def method(self: ActorAddress, *args: Any, **kwargs: Any) -> Any:
        return getattr(self.ref, name)(*args, **kwargs)

    return method


# Forward every method and property of `ActorRef`, including those that are added later.
for _name, _member in vars(ActorRef).items():
    if not _name.startswith("__") and (callable(_member) or isinstance(_member, property)):
        setattr(ActorAddress, _name, _forwarding(_name, _member))


def address_of(ref: ActorRef[Any]) -> ActorAddress:
    """Return a reference of Holon as an address."""
    return ref if type(ref) is ActorAddress else ActorAddress(ref)
