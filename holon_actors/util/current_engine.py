"""The context variables by which a reference finds the durable engine and the job of the running
code. They are typed as `Any`, and each module that reads one declares the type that it needs.
"""

from contextvars import ContextVar
from typing import Any

current_engine: ContextVar[Any] = ContextVar("holon_durable_engine", default=None)
# This is `flows.active_probe`. A replay sets it, even if it runs without an engine.
current_probe: ContextVar[Any] = ContextVar("holon_flow_probe", default=None)
