"""Lets `Ok`, `Err` and `Args` be sent to other nodes. The codec imports this at their first use.

The exception of an `Err` is sent like one that was raised: see `actors.remote.error_codec`.
"""

from typing import Any

from holon_transports import CodecError
from holon_transports.codec.adapters import adapter, shape_of

from holon_actors.actors.remote.error_codec import describe, rebuild
from holon_actors.flows.inputs import Args
from holon_actors.flows.results import Err, Ok
from holon_actors.util.wire_names import stable_name


def _describe_error(outcome: Err) -> list[Any]:
    error: object = outcome.error
    if not isinstance(error, BaseException):
        raise CodecError(f"an Err must contain an exception, not a {type(error).__name__}")
    return [describe(error)]


def _err(error: list[Any]) -> Err:
    rebuilt = rebuild(error)
    assert isinstance(rebuilt, Exception)
    return Err(rebuilt)


def _args(args: list[Any], kwargs: dict[str, Any]) -> Args:
    return Args(*args, **kwargs)


ADAPTERS = (
    shape_of(Ok, stable_name(Ok)),
    adapter(Err, stable_name(Err), _describe_error, _err),
    adapter(Args, stable_name(Args), lambda call: [list(call.args), call.kwargs], _args),
)
