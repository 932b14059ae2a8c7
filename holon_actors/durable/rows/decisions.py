"""The former home of `JobRows.wake`."""

from holon_actors.durable.rows.job_rows import JobRows

wake = JobRows.wake
