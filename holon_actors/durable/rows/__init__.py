"""The rows of a store: their keys, their values, and how they change. No I/O."""

from holon_actors.durable.rows import decisions, entity_layouts, keys
from holon_actors.durable.rows.decisions import needs_force
from holon_actors.durable.rows.entity_layouts import (
    DEAD_LETTERS,
    EMPTY_HEADS,
    HEADS,
    DeadLetter,
    EntityHead,
    Name,
    Reminder,
    Stored,
    Submitted,
    UsedId,
    id_rows,
)
from holon_actors.durable.rows.job_rows import INBOX_MARKERS, JobRows, child_nonce, expiry_of
from holon_actors.durable.rows.layouts import (
    HOLON_VERSION,
    Event,
    Head,
    JobInput,
    Kind,
    Lease,
    Outcome,
    Record,
    pack,
    unpack,
)
from holon_actors.durable.rows.peers import Peers
from holon_actors.durable.rows.schedule_layouts import (
    SCHEDULING,
    ScheduleRow,
    declared_by,
    schedule_key,
)
from holon_actors.durable.rows.schedule_times import (
    SECOND,
    Times,
    job_id_of,
    moment_of,
    schedule_of,
    time_of,
)

__all__ = [
    "DEAD_LETTERS",
    "EMPTY_HEADS",
    "HEADS",
    "HOLON_VERSION",
    "INBOX_MARKERS",
    "SCHEDULING",
    "SECOND",
    "DeadLetter",
    "EntityHead",
    "Event",
    "Head",
    "JobInput",
    "JobRows",
    "Kind",
    "Lease",
    "Name",
    "Outcome",
    "Peers",
    "Record",
    "Reminder",
    "ScheduleRow",
    "Stored",
    "Submitted",
    "Times",
    "UsedId",
    "child_nonce",
    "decisions",
    "declared_by",
    "entity_layouts",
    "expiry_of",
    "id_rows",
    "job_id_of",
    "keys",
    "moment_of",
    "needs_force",
    "pack",
    "schedule_key",
    "schedule_of",
    "time_of",
    "unpack",
]
