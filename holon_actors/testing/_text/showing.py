"""The `repr` of plans and profiles: a call that creates an equal value, without default
arguments.
"""

from dataclasses import fields
from typing import Any


def short_repr(value: Any) -> str:
    """Return the `repr` of a dataclass whose fields all have plain defaults."""
    arguments = [
        f"{field.name}={getattr(value, field.name)!r}"
        for field in fields(value)
        if getattr(value, field.name) != field.default
    ]
    return f"{type(value).__name__}({', '.join(arguments)})"
