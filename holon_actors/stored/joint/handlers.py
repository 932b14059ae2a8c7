"""Checks the handlers of a transaction. Other keys are held meanwhile, so none may wait."""

from collections.abc import Coroutine
from typing import Any

from holon_actors.actors.errors import MessageUnhandled
from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.kernel.handlers import is_declared_error
from holon_actors.actors.keyed.stored_messages import Transact
from holon_actors.errors import ConfigError
from holon_actors.persistence.codec import values
from holon_actors.persistence.rows import Name, Seeds
from holon_actors.stored.handler_checks import may_wait


def refuse_waiting_handler(cls: type[Actor], message: object) -> ConfigError | None:
    """Return the error for a message whose handler could wait, or None."""
    return _explain_waiting(message) if may_wait(cls, message) else None


def _explain_waiting(message: object) -> ConfigError:
    return ConfigError(
        f"transact: the handler of {type(message).__name__} has to be a plain def that returns its"
        " reply, because it must not wait while other keys are held; submit slow work as a job"
    )


def dump_reply(cls: type[Actor], message: object, result: Any) -> bytes:
    """Return the bytes of a handler's result. Raises `CodecError` and `ConfigError`."""
    if result is not None and hasattr(result, "__await__"):
        if isinstance(result, Coroutine):
            result.close()
        raise _explain_waiting(message)
    if cls._holon_is_entity:
        return values.dump_for_callers(result, any_class=True)
    return values.dump(result)


def is_answer(cls: type[Actor], message: object, error: BaseException) -> bool:
    """Return whether a handler's error is no reason to fail its actor."""
    return isinstance(error, MessageUnhandled) or is_declared_error(cls, message, error)


def make_seeds(request: Transact, name: Name) -> Seeds:
    """Return what one key derives its jobs from in a step. Two keys must not get the same ids."""
    return Seeds(repr((request.seed, *name)).encode())
