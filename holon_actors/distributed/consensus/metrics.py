"""The metrics of the members of Raft groups, and of the log that they share."""

from __future__ import annotations

from typing import TYPE_CHECKING

from holon_actors.distributed.consensus.status import RaftStatus
from holon_actors.telemetry.metric_values import Metric, Readings

if TYPE_CHECKING:
    from holon_actors.distributed.consensus.storage import LogStore


LEADS = Metric("holon_raft_leads", "gauge", "1 if this member is the leader.", ("group",))
TERM = Metric("holon_raft_term", "gauge", "Current term. Each election increments it.", ("group",))
MEMBERS = Metric("holon_raft_members", "gauge", "Number of members in the group.", ("group",))
COMMITTED = Metric(
    "holon_raft_committed_index", "gauge", "Index of the last committed entry.", ("group",)
)
APPLIED = Metric(
    "holon_raft_applied_index",
    "gauge",
    "Index of the last entry that this member has applied.",
    ("group",),
)
BEHIND = Metric(
    "holon_raft_entries_behind",
    "gauge",
    "Replication lag of another member in entries, as seen by the leader.",
    ("group", "member"),
)
REFUSED = Metric(
    "holon_raft_refused_total", "counter", "Invalid messages that were rejected.", ("group",)
)
LOG_BYTES = Metric("holon_raft_log_bytes", "gauge", "Size of the log in bytes, for all groups.")
SYNCED = Metric("holon_raft_records_synced_total", "counter", "Records written and synced to disk.")

METRICS = (LEADS, TERM, MEMBERS, COMMITTED, APPLIED, BEHIND, REFUSED, LOG_BYTES, SYNCED)


def read_member(status: RaftStatus, readings: Readings) -> None:
    """Add the status of a member."""
    group = status.group
    readings.add(LEADS, int(status.leads), group)
    readings.add(TERM, status.term, group)
    readings.add(MEMBERS, len(status.members), group)
    readings.add(COMMITTED, status.commit_index, group)
    readings.add(APPLIED, status.applied_index, group)
    readings.add(REFUSED, status.refused, group)
    if status.leads:
        for member in status.members:
            if member.name != status.node and member.match >= 0:
                readings.add(BEHIND, status.last_index - member.match, group, member.name)


def read_log(store: LogStore, readings: Readings) -> None:
    """Add the size of the log."""
    figures = store.statistics()
    readings.add(LOG_BYTES, figures.log_bytes)
    readings.add(SYNCED, figures.records_synced)
