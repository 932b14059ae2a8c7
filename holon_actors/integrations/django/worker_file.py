"""The module that `manage.py holon_worker` passes to `holon worker` as its FILE argument.

`holon worker` usually looks for flows in that file. This module has none of its own, and loads
those of the Django project instead. Each further process that the worker starts imports it too.
`HOLON_DJANGO_QUEUES` has the queues to serve as a JSON list, or null for all. `HOLON_DJANGO_CELERY`
is set if the worker also runs the tasks of a Celery application.
"""

import json
import os
from collections.abc import Sequence
from contextlib import suppress
from importlib import import_module

import django
from django.apps import apps
from django.conf import settings
from django.db import connections

from holon_actors.cli.servers.durable_file import DurableFile
from holon_actors.errors import ConfigError
from holon_actors.integrations.django.project import load_project


def holon_durable_file(packages: Sequence[str]) -> DurableFile:
    """Return what the worker runs. `load_durable` calls this function by its name."""
    if not apps.ready:
        django.setup()
        with suppress(Exception):  # The system checks of the first process have reported any error.
            import_module(settings.ROOT_URLCONF)  # Views may define tasks.
    project = load_project(json.loads(os.environ["HOLON_DJANGO_QUEUES"]), packages)
    has_work = project.flows or project.imported or project.schedules or project.entities
    if not has_work and not os.environ.get("HOLON_DJANGO_CELERY"):
        raise ConfigError(
            "nothing to run: no installed app has a tasks.py with a flow, an entity,"
            " holon_entities, or a @task and Holon's backend in the setting TASKS"
        )
    connections.close_all()  # An import may have run queries.
    return project
