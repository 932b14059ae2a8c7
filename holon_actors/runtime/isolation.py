"""Decides where a flow runs: the argument of the call comes first, then the flow's own setting,
then the engine's.

This decision takes longer than the start of a small flow, so the engine keeps the result.
"""

from __future__ import annotations

import logging
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.flows import Flow
from holon_actors.flows.meta import ISOLATIONS
from holon_actors.runtime.errors import WrongIsolation
from holon_actors.typed_values.setting_checks import check_one_of

__all__ = ["IsolationResolver"]

_REMEMBERED = 1024  # a program may make any number of flows

_log = logging.getLogger(__name__)


class IsolationResolver:
    """The isolation of each flow that one engine has run."""

    __slots__ = ("_default", "_engine", "_reported", "_resolved")

    def __init__(self, engine: str, default: str) -> None:
        self._engine = engine
        self._default = default
        self._resolved: dict[tuple[Flow[Any, Any], str | None], str] = {}
        self._reported: dict[Flow[Any, Any], None] = {}  # by `warn_unstoppable`

    def isolation_of(self, flow: Flow[Any, Any], asked: str | None) -> str:
        """Return the isolation for a flow, with "auto" resolved. Raises `ConfigError` and
        `WrongIsolation`.
        """
        try:
            return self._resolved[flow, asked]
        except (KeyError, TypeError):  # a new flow, or an unhashable argument
            return self._find(flow, asked)

    def warn_unstoppable(self, flow: Flow[Any, Any]) -> None:
        """Log, once per flow, that a timeout does not end a flow in a thread."""
        if flow in self._reported:
            return
        if len(self._reported) >= _REMEMBERED:
            self._reported.clear()
        self._reported[flow] = None
        # Not a warning, as many programs only need the caller to continue.
        _log.info(
            "engine %s: flow %r has a timeout and runs in a thread, which cannot be stopped: after"
            ' the timeout it keeps running and holds its slot; use isolation="process" to kill it',
            self._engine,
            flow.meta.name,
        )

    def _find(self, flow: Flow[Any, Any], asked: str | None) -> str:
        if not isinstance(flow, Flow):
            raise ConfigError(f"submit({flow!r}): expected a flow; create one with flow(...)")
        if asked is not None:
            check_one_of("isolation", asked, ISOLATIONS)
        chosen = "auto"
        if asked != "auto":
            choices = (asked, flow.meta.isolation, self._default)
            chosen = next((one for one in choices if one not in (None, "auto")), "auto")
        if chosen == "auto":
            chosen = "loop" if flow.is_async else "thread"
        if chosen == "inline" and flow.is_async:
            raise WrongIsolation(
                flow.meta.name, "inline", "it is async, and an inline flow cannot await"
            )
        if len(self._resolved) >= _REMEMBERED:
            self._resolved.clear()
        self._resolved[flow, asked] = chosen
        return chosen
