"""Errors and messages whose methods raise. Each process imports this module."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NoReturn

from holon_actors import Actor


def _refuse(*args: object) -> NoReturn:
    raise RuntimeError("not allowed")


class Touchy:
    __repr__ = __str__ = __eq__ = __lt__ = __hash__ = __bool__ = _refuse


class TouchyError(Touchy, Exception):
    pass


class FrozenError(Exception):
    __setattr__ = _refuse


class EmptyError(Exception):
    def __len__(self) -> int:
        return 0


class OddNotesError(Exception):
    def __init__(self) -> None:
        vars(self)["__notes__"] = "no list"


class NoAttributes:
    __getattr__ = _refuse


class NoAttributesError(NoAttributes, Exception):
    pass


ERRORS: dict[str, Callable[[], Exception]] = {
    "touchy": TouchyError,
    "stop iteration": StopIteration,
    "frozen": FrozenError,
    "empty": EmptyError,
    "odd notes": OddNotesError,
    "no attributes": NoAttributesError,
}


class Raiser(Actor):
    """Raises the error of `ERRORS` that a message names."""

    def receive(self, message: Any, sender: object) -> Any:
        if isinstance(message, Touchy):
            return "touchy"
        if message in ERRORS:
            error = ERRORS[message]()
            raise error
        return NoAttributes() if message == "result" else "pong"


class RaiserInHook(Raiser):
    """Raises an error of `ERRORS` in its last hook."""

    def __init__(self, kind: str) -> None:
        self.error = ERRORS[kind]()

    def stopped(self) -> None:
        raise self.error
