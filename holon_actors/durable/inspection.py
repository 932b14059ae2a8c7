"""Reads a store without changing it: checks jobs against new code, and returns plain results."""

from holon_actors.durable.admin import CheckReport, JobProblem, check_jobs, plain_result

__all__ = ["CheckReport", "JobProblem", "check_jobs", "plain_result"]
