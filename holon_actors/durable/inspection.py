"""Reads a store without changing it: checks jobs against new code, and returns plain results."""

from holon_actors.durable.admin.job_checks import CheckReport, JobProblem, check_jobs
from holon_actors.durable.admin.plain_values import plain_result

__all__ = ["CheckReport", "JobProblem", "check_jobs", "plain_result"]
