"""Claims jobs for a program that runs them itself, as Celery's own worker does.

A *consumer* has a lease and owns jobs as an engine does, and shares the store's upkeep with the
engines. But it runs no flow: it hands each claimed job to its program, which reports the job's
start and its end.
"""

from holon_actors.durable.consumer.claimed_job import ClaimedJob
from holon_actors.durable.consumer.job_consumer import JobConsumer

__all__ = ["ClaimedJob", "JobConsumer"]
