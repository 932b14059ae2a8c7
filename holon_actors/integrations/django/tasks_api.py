"""The modules of Django's task framework: `django.tasks`, or its backport `django_tasks`.

A project may use both, and each has its own classes, signals and exceptions. The constants here are
of one of them, for what is equal in both.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.util import find_spec
from traceback import walk_stack
from typing import Any

import django
from django.conf import settings

from holon_actors.util.libraries import TASK_PACKAGES, package_of_task

__all__ = [
    "BaseTaskBackend",
    "base",
    "calling_package",
    "module_of",
    "normalize_json",
    "task_backends",
]

_IS_BACKPORT = django.VERSION < (6,) or (
    settings.configured and "django_tasks" in settings.INSTALLED_APPS
)
_PACKAGE = "django_tasks" if _IS_BACKPORT else "django.tasks"

if find_spec(_PACKAGE) is None:
    raise ImportError("before Django 6, @task needs a package: pip install 'django-tasks>=0.12'")

task_backends = import_module(_PACKAGE).task_backends
base = import_module(f"{_PACKAGE}.base")
BaseTaskBackend = import_module(f"{_PACKAGE}.backends.base").BaseTaskBackend
normalize_json = import_module(
    "django_tasks.utils" if _IS_BACKPORT else "django.utils.json"
).normalize_json


def module_of(task: Any, name: str) -> Any:
    """Return a module, such as "signals", of the package that has defined a task."""
    return import_module(f"{package_of_task(task)}.{name}")


def calling_package() -> str:
    """Return the package that is creating a backend. Both pass the same arguments."""
    callers = (frame.f_globals.get("__name__") for frame, _ in walk_stack(sys._getframe()))
    return next((str(name) for name in callers if name in TASK_PACKAGES), _PACKAGE)
