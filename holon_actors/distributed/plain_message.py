"""Messages that are made for every job, and that only Holon's own code sees."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar, dataclass_transform

from holon_transports.codec import register_message

T = TypeVar("T")


@dataclass_transform(frozen_default=True)
def plain_message(*, name: str) -> Callable[[type[T]], type[T]]:
    """Make a class a message, as `message` does. It is frozen for the type checker only, because a
    frozen dataclass takes several times as long to construct.
    """
    return lambda cls: register_message(dataclass(slots=True, unsafe_hash=True)(cls), name=name)
