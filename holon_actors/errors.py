"""The base class of all errors raised by Holon, and errors that belong to no single package.

Each package defines errors of its own, derived from `HolonError` and, where one fits, from a
built-in exception. Callers may catch either.
"""

from __future__ import annotations

from typing import Any

from holon_actors.util.wire_names import wire_named

# The other two are public as errors of Raft groups, and are here as `serving` needs them, too.
__all__ = ["ConfigError", "HolonError", "MissingExtra"]

# The module that is public for these errors, and that pickles name.
_RAFT_ERRORS = "holon_actors.distributed.consensus.errors"


@wire_named("holon_actors.errors.HolonError")
class HolonError(Exception):
    """Base of the errors that Holon itself raises. Exceptions of user code are passed on unchanged.

    Each error can be pickled, with its attributes.
    """

    def __reduce__(self) -> tuple[Any, ...]:
        # By default, an exception is rebuilt by calling its class with `args`. That does not fit
        # here: these classes take several arguments, and make one text of them.
        return (_rebuild, (type(self), self.args, self.__dict__))


def builtin_base(cls: type[BaseException]) -> Any:
    """Return the built-in class whose `__new__` makes instances of an exception class.

    With two built-in bases, only the one that determines the memory layout can.
    """
    base: Any = cls
    while base.__module__ != "builtins":
        base = base.__base__
    return base


def _rebuild(cls: type[HolonError], args: tuple[Any, ...], facts: dict[str, Any]) -> HolonError:
    error: HolonError = builtin_base(cls).__new__(cls, *args)
    error.args = args
    error.__dict__.update(facts)
    return error


@wire_named("holon_actors.errors.ConfigError")
class ConfigError(HolonError, ValueError):
    """A setting is out of range or malformed. Correct the named setting and start again."""


@wire_named("holon_actors.errors.MissingExtra")
class MissingExtra(HolonError, ImportError):
    """An optional dependency is not installed. Install the named extra."""

    def __init__(self, extra: str, feature: str) -> None:
        super().__init__(f'{feature} needs an extra: pip install "holon-actors[{extra}]"')
        self.extra = extra
        self.feature = feature


@wire_named("holon_actors.errors.ResultNotJson", "holon_actors.cli.errors.ResultNotJson")
class ResultNotJson(HolonError, TypeError):
    """A flow's result has no JSON form: return plain data, or convert it in the flow."""

    def __init__(self, path: str, reason: str) -> None:
        super().__init__(f"the result is not JSON at {path}: {reason}")
        self.path = path
        self.reason = reason


@wire_named("holon_actors.distributed.consensus.errors.RaftError")
class RaftError(HolonError):
    """Base class of the errors of Raft groups, and of `OutcomeUnknown`."""

    __module__ = _RAFT_ERRORS


@wire_named("holon_actors.distributed.consensus.errors.OutcomeUnknown")
class OutcomeUnknown(RaftError, TimeoutError):
    """A command was sent to a Raft group but not answered in time. It may have been applied, or may
    still be. Read the state before sending it again. `reason` says what is known.

    The error of flows that may have run and must not run again is derived from this one, so that
    `except holon_actors.OutcomeUnknown` catches both. That makes it a `RaftError`, too, as this
    class was released as one.
    """

    __module__ = _RAFT_ERRORS
    group: str
    timeout_s: float
    reason: str

    def __init__(self, group: str, timeout_s: float, reason: str) -> None:
        super().__init__(
            f"it is not known what came of the command to the Raft group {group}"
            f" within {timeout_s:g} s: {reason}"
        )
        self.group = group
        self.timeout_s = timeout_s
        self.reason = reason
