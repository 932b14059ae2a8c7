"""Finds out what is installed, and whether Django or Sentry is set up, without importing them."""

import sys
from typing import Any

TASK_PACKAGES = ("django.tasks", "django_tasks")
INSTALL_DIRECTORIES = frozenset({"site-packages", "dist-packages"})


def is_installed(path: str) -> bool:
    """Return whether a file belongs to an installed package."""
    return any(name in path for name in INSTALL_DIRECTORIES)


def has_django() -> bool:
    """Return whether `django.setup()` has loaded the applications in this process."""
    apps = getattr(sys.modules.get("django.apps"), "apps", None)
    return apps is not None and bool(apps.apps_ready)


def has_orm() -> bool:
    """Return whether the application has imported SQLAlchemy or the ORM of Django."""
    return "sqlalchemy" in sys.modules or "django.db.models" in sys.modules


def django_app() -> Any:
    """Return Holon's Django app, which handles tasks, or None if the program does not use it."""
    return sys.modules.get("holon_actors.integrations.django")


def package_of_task(value: object) -> str | None:
    """Return the package whose `@task` has made a value, or None if it is no task."""
    for package in TASK_PACKAGES:
        if issubclass(type(value), getattr(sys.modules.get(f"{package}.base"), "Task", ())):
            return package
    return None


def has_sentry() -> bool:
    """Return whether `sentry_sdk.init()`, of version 2 or newer, was called in this process."""
    is_initialized = getattr(sys.modules.get("sentry_sdk"), "is_initialized", None)
    return is_initialized is not None and bool(is_initialized())
