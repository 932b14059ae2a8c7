"""What callers do with the jobs of a store: submit, await, read, cancel, terminate and resume."""

from holon_actors.durable.client.job_client import CANCEL_WAIT_S, DurableJob, JobClient, JobOptions
from holon_actors.durable.client.job_store import JobStore
from holon_actors.durable.client.job_trees import resume_tree
from holon_actors.durable.client.keyed_jobs import why_held
from holon_actors.durable.client.new_jobs import (
    ID_MAX,
    NewJob,
    cancelled_child,
    check_can_be_job,
    check_id,
    child_job,
    new_job,
)
from holon_actors.durable.client.paused_children import with_paused_children
from holon_actors.durable.client.queue_sizes import measure_queue
from holon_actors.durable.client.records import read_job, read_records, records_to_stop
from holon_actors.durable.client.reports import (
    DurableJobDetails,
    InvalidEvent,
    StepInfo,
    UnreadEvent,
)
from holon_actors.durable.client.schedule_reports import ScheduleInfo, read_schedules
from holon_actors.durable.client.unreadable import Unreadable
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.rows import needs_force

__all__ = [
    "CANCEL_WAIT_S",
    "ID_MAX",
    "DurableJob",
    "DurableJobDetails",
    "InvalidEvent",
    "JobClient",
    "JobOptions",
    "JobStore",
    "NewJob",
    "ScheduleInfo",
    "StepInfo",
    "StoreConnection",
    "UnreadEvent",
    "Unreadable",
    "cancelled_child",
    "check_can_be_job",
    "check_id",
    "child_job",
    "measure_queue",
    "needs_force",
    "new_job",
    "read_job",
    "read_records",
    "read_schedules",
    "records_to_stop",
    "resume_tree",
    "why_held",
    "with_paused_children",
]
