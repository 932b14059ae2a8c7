"""What commands and the dashboard read and change in a store. They build no row keys themselves."""

from holon_actors.durable.admin import dead_letters, entity_queries, job_views
from holon_actors.durable.admin.dead_letters import DeadLetterInfo, replay_dead_letters
from holon_actors.durable.admin.entity_queries import (
    EntityDetails,
    EntityInfo,
    Event,
    HostSummary,
    StateProblem,
    StateReport,
    TypeInfo,
)
from holon_actors.durable.admin.job_checks import (
    CheckReport,
    JobProblem,
    check_histories,
    check_jobs,
)
from holon_actors.durable.admin.job_search import (
    Resumed,
    Search,
    check_resumable,
    find_jobs,
    resume_selected,
    selected_by,
)
from holon_actors.durable.admin.job_views import (
    COUNT_MAX,
    FILTERS,
    Window,
    json_text,
    plain_input,
    plain_progress,
    plain_value,
    read_timeline,
)
from holon_actors.durable.admin.message_drops import Dropped, MessageNotFound, drop_messages
from holon_actors.durable.admin.plain_values import Plain, plain_result, shown_result
from holon_actors.durable.admin.secret_flows import record_secret_flows
from holon_actors.durable.admin.store_copy import CopyReport, StoreCopy
from holon_actors.durable.entities import JsonMessage, allow_classes_of
from holon_actors.durable.replay import is_same_flow

__all__ = [
    "COUNT_MAX",
    "FILTERS",
    "CheckReport",
    "CopyReport",
    "DeadLetterInfo",
    "Dropped",
    "EntityDetails",
    "EntityInfo",
    "Event",
    "HostSummary",
    "JobProblem",
    "JsonMessage",
    "MessageNotFound",
    "Plain",
    "Resumed",
    "Search",
    "StateProblem",
    "StateReport",
    "StoreCopy",
    "TypeInfo",
    "Window",
    "allow_classes_of",
    "check_histories",
    "check_jobs",
    "check_resumable",
    "dead_letters",
    "drop_messages",
    "entity_queries",
    "find_jobs",
    "is_same_flow",
    "job_views",
    "json_text",
    "plain_input",
    "plain_progress",
    "plain_result",
    "plain_value",
    "read_timeline",
    "record_secret_flows",
    "replay_dead_letters",
    "resume_selected",
    "selected_by",
    "shown_result",
]
