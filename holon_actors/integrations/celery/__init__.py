"""Run the tasks of a Celery application, unchanged, as jobs of a store."""

from holon_actors.integrations.celery.application import use_holon

__all__ = ["use_holon"]
