"""Adapters for pydantic's URL classes and its `MISSING`, which models often have as fields.

An *adapter* tells the codec how to send a class that is not the user's: one function reads a value
as a list of fields, and another builds the value from these fields.
"""

from functools import partial
from typing import Any

from pydantic import networks
from pydantic_core import MISSING

from holon_transports.codec.adapters import adapter
from holon_transports.errors import CodecError

__all__ = ["ADAPTERS"]


def _url(cls: Any, text: str) -> Any:
    return cls(text)


def _read_sentinel(value: Any) -> list[Any]:
    if value is not MISSING:
        raise CodecError(f"the sentinel {value!r} cannot be serialized: use a member of an enum")
    return []


_URL_NAMES = [name for name in networks.__all__ if name.endswith(("Url", "Dsn"))]

ADAPTERS = (
    *(
        adapter(cls, f"pydantic.{name}", lambda value: [str(value)], partial(_url, cls))
        for name, cls in vars(networks).items()
        if name in _URL_NAMES
    ),
    adapter(type(MISSING), "pydantic.MISSING", _read_sentinel, lambda: MISSING),
)
