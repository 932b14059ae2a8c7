"""What callers do with the jobs of a store: submit, await, read, cancel, terminate and resume."""

from holon_actors.durable.client.deletion import Deletion
from holon_actors.durable.client.job_client import CANCEL_WAIT_S, DurableJob, JobClient
from holon_actors.durable.client.job_lists import JobFilter, position_of
from holon_actors.durable.client.job_store import JobStore
from holon_actors.durable.client.job_streams import (
    Output,
    StreamPosition,
    StreamUpdate,
    progress_of,
)
from holon_actors.durable.client.job_trees import plan_resume, resume_tree
from holon_actors.durable.client.keyed_jobs import why_held
from holon_actors.durable.client.keywords import JobFilters, JobOptions, ManyJobOptions, many_inputs
from holon_actors.durable.client.new_jobs import (
    NewJob,
    cancelled_child,
    check_can_be_job,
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
    info_of,
)
from holon_actors.durable.client.schedule_reports import ScheduleInfo, read_schedules
from holon_actors.durable.client.submit_options import ID_MAX, SubmitOptions, check_id, check_tags
from holon_actors.durable.client.suspensions import suspended_flows
from holon_actors.durable.client.unreadable import Unreadable
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.rows import needs_force

__all__ = [
    "CANCEL_WAIT_S",
    "ID_MAX",
    "Deletion",
    "DurableJob",
    "DurableJobDetails",
    "InvalidEvent",
    "JobClient",
    "JobFilter",
    "JobFilters",
    "JobOptions",
    "JobStore",
    "ManyJobOptions",
    "NewJob",
    "Output",
    "ScheduleInfo",
    "StepInfo",
    "StoreConnection",
    "StreamPosition",
    "StreamUpdate",
    "SubmitOptions",
    "UnreadEvent",
    "Unreadable",
    "cancelled_child",
    "check_can_be_job",
    "check_id",
    "check_tags",
    "child_job",
    "info_of",
    "many_inputs",
    "measure_queue",
    "needs_force",
    "new_job",
    "plan_resume",
    "position_of",
    "progress_of",
    "read_job",
    "read_records",
    "read_schedules",
    "records_to_stop",
    "resume_tree",
    "suspended_flows",
    "why_held",
    "with_paused_children",
]
