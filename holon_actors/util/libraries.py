"""Finds out whether the application has set up Django or Sentry, without importing either."""

from __future__ import annotations

import sys

__all__ = ["has_django", "has_sentry"]


def has_django() -> bool:
    """Return whether `django.setup()` has loaded the applications in this process."""
    apps = getattr(sys.modules.get("django.apps"), "apps", None)
    return apps is not None and bool(apps.apps_ready)


def has_sentry() -> bool:
    """Return whether `sentry_sdk.init()`, of version 2 or newer, was called in this process."""
    is_initialized = getattr(sys.modules.get("sentry_sdk"), "is_initialized", None)
    return is_initialized is not None and bool(is_initialized())
