"""Adapters for the URL classes of pydantic, which models often have as fields.

An *adapter* tells the codec how to send a class that is not the user's: one function reads a value
as a list of fields, and another builds the value from these fields.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from pydantic import networks

from holon_transports.codec.adapters import adapter

__all__ = ["ADAPTERS"]


def _url(cls: Any, text: str) -> Any:
    return cls(text)


def _url_classes() -> dict[str, type]:
    names = [name for name in networks.__all__ if name.endswith(("Url", "Dsn"))]
    exported = {name: getattr(networks, name) for name in names}
    # In older versions of pydantic, some of these names are annotated types, and not classes.
    return {name: cls for name, cls in exported.items() if isinstance(cls, type)}


ADAPTERS = tuple(
    adapter(cls, f"pydantic.{name}", lambda value: [str(value)], partial(_url, cls))
    for name, cls in _url_classes().items()
)
