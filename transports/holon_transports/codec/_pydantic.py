"""Adapters for the URL classes of pydantic, which models often have as fields."""

from __future__ import annotations

from functools import partial
from typing import Any

from pydantic import networks

from holon_transports.codec.adapters import adapter

__all__ = ["ADAPTERS"]


def _url(cls: Any, text: str) -> Any:
    return cls(text)


ADAPTERS = tuple(
    adapter(cls, f"pydantic.{name}", lambda value: [str(value)], partial(_url, cls))
    for name in networks.__all__
    if name.endswith(("Url", "Dsn")) and isinstance(cls := getattr(networks, name), type)
)
