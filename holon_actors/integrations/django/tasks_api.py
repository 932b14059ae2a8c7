"""The modules of Django's task framework: `django.tasks`, or its backport `django_tasks`."""

from __future__ import annotations

from importlib import import_module
from importlib.util import find_spec

import django
from django.conf import settings

__all__ = ["BaseTaskBackend", "base", "exceptions", "normalize_json", "signals", "task_backends"]

_IS_BACKPORT = django.VERSION < (6,) or (
    settings.configured and "django_tasks" in settings.INSTALLED_APPS
)
_PACKAGE = "django_tasks" if _IS_BACKPORT else "django.tasks"

if find_spec(_PACKAGE) is None:
    raise ImportError("before Django 6, @task needs a package: pip install 'django-tasks>=0.12'")

task_backends = import_module(_PACKAGE).task_backends
base = import_module(f"{_PACKAGE}.base")
exceptions = import_module(f"{_PACKAGE}.exceptions")
signals = import_module(f"{_PACKAGE}.signals")
BaseTaskBackend = import_module(f"{_PACKAGE}.backends.base").BaseTaskBackend
normalize_json = import_module(
    "django_tasks.utils" if _IS_BACKPORT else "django.utils.json"
).normalize_json
