"""Dataclasses for values that are created on the hot path.

Creating an instance of a frozen dataclass takes three times as long as of a plain one. These
classes are frozen for the type checker, which checks the whole project, and plain at run time.
"""

from dataclasses import dataclass
from typing import dataclass_transform


@dataclass_transform(frozen_default=True)
def value[T](cls: type[T]) -> type[T]:
    """Make a class a dataclass with slots whose instances must not be changed."""
    return dataclass(slots=True, unsafe_hash=True)(cls)
