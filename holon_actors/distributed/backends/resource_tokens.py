"""Identifies a resource in a cluster by the code and the values that are sent for it.

Copies of a resource share one instance if they have the same *token*. In a program, the token
stands for the resource object. Here it is a digest of the pickled function, so that a changed
global gives a new instance. The digest also covers the client's process: another run of a script
loads its model again, because the model's file may have changed meanwhile.

A resource of an importable module is sent by name and needs no token, because a worker closes all
resources when it replaces a module, or meets a new run of a program.
"""

from functools import cache
from hashlib import sha256
from types import CodeType
from typing import Any

from holon_actors.distributed.backend_pickles import backend_pickler
from holon_actors.flows.pickled_names import Token, importable
from holon_actors.flows.resources import Resource
from holon_actors.flows.stages import Limit
from holon_actors.util.forks import this_process

_PREFIX = b"sha256:"

# Two resources of a program can have equal pickles, as two calls of `resource(dict)` have. So for
# each digest, this numbers the resources that were sent with it, by their tokens in the program.
_numbers: dict[bytes, dict[Token, int]] = {}


def is_sent_by_value(resource: Resource[Any]) -> bool:
    """Return whether a worker has got a resource from a pickle, and not from an import."""
    _, origin = resource._token
    return origin.startswith(_PREFIX)


def reduce_resource(resource: Resource[Any]) -> tuple[Any, ...]:
    """Tell pickle how a worker gets a resource."""
    build, arguments = resource.__reduce__()
    # A task that passes a resource on to a nested job keeps its token.
    if build is importable or is_sent_by_value(resource):
        return build, arguments
    function, scope, own_token = arguments
    pickled = _stable_pickler()().dumps(resource)
    digest = _PREFIX + sha256(this_process().encode() + pickled).digest()
    numbers = _numbers.setdefault(digest, {})
    number = numbers.setdefault(own_token, len(numbers))
    return build, (function, scope, (number, digest))


@cache
def _stable_pickler() -> Any:
    class StablePickler(backend_pickler()):  # type: ignore[misc]  # cloudpickle has no types
        """Leaves out what may differ for the same code. Its pickles cannot be loaded."""

        def persistent_id(self, value: Any) -> Any:
            if type(value) is str:
                # Otherwise the pickle would show whether two equal strings are one object.
                return value.encode(errors="surrogatepass")
            if type(value) in (set, frozenset) and all(type(item) is str for item in value):
                return type(value), sorted(value)
            return super().persistent_id(value)

        def reducer_override(self, value: Any) -> Any:
            if isinstance(value, Resource):
                build, _ = value.__reduce__()
                if build is not importable:
                    return Resource, (value.function, value.scope)
            if isinstance(value, Limit):
                return Limit, (value.most,)
            if isinstance(value, CodeType):
                # An edit elsewhere in the script moves a function without changing it.
                unplaced = value.replace(co_filename="", co_firstlineno=1)
                return self.dispatch_table[CodeType](unplaced)
            reduced = super().reducer_override(value)
            match value, reduced:
                case type(), (_, _, (dict(attributes), _), *_):
                    # Python adds this cache to a class when it first pickles an instance.
                    attributes.pop("__slotnames__", None)
            return reduced

    return StablePickler
