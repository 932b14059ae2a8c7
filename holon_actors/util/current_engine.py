"""The context variable by which a reference finds the durable engine of the running code."""

from __future__ import annotations

from contextvars import ContextVar
from typing import Any

# The current `DurableEngine`, or None. It is typed as `Any`, and each module that reads it declares
# the type that it needs.
current_engine: ContextVar[Any] = ContextVar("holon_durable_engine", default=None)
