"""A Django app: jobs in the project's database, a worker, and a backend for `django.tasks`.

`jobs` is a `blocking.DurableEngine` that is a client of the project's store. In an `atomic()`
block, its submits, events and sends take effect with the commit.

`atomic` is a resource that runs a step in a transaction of Django: write
`@flow(transaction=atomic)`. On PostgreSQL, the step's SQL then takes effect exactly once. The
resource's value is Django's connection.
"""

from typing import TYPE_CHECKING

# Django imports this package at every start, and only `Backend` needs `django.tasks`.
# The private names are for lower layers, which get this package from `libraries.django_app`.
if TYPE_CHECKING:
    from holon_actors.integrations.django.backend import Backend as Backend
    from holon_actors.integrations.django.backend import fakes_of as _fakes_of
    from holon_actors.integrations.django.client import atomic as atomic
    from holon_actors.integrations.django.client import direct_jobs as _direct_jobs
    from holon_actors.integrations.django.project import load_project as _load_project
    from holon_actors.integrations.django.store_settings import jobs as jobs
    from holon_actors.integrations.django.task_flows import scheduled_call as _scheduled_call
else:

    def __getattr__(name: str) -> object:
        from holon_actors.util.lazy_names import load  # noqa: PLC0415

        return load(__name__, name)
