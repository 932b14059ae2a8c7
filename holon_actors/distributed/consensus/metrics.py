"""The metrics of the members of Raft groups, and of the log that they share."""

from __future__ import annotations

from typing import TYPE_CHECKING

from holon_actors.distributed.consensus.status import RaftStatus
from holon_actors.telemetry.metric_values import Metric, Readings

if TYPE_CHECKING:
    from holon_actors.distributed.consensus.storage import LogStore

__all__ = ["METRICS", "read_log", "read_member"]

LEADS = Metric("holon_raft_leads", "gauge", "1 for the member that leads the group.", ("group",))
TERM = Metric("holon_raft_term", "gauge", "The term. Each election begins a new one.", ("group",))
MEMBERS = Metric("holon_raft_members", "gauge", "Members of the group.", ("group",))
COMMITTED = Metric(
    "holon_raft_committed_index", "gauge", "The last entry that a majority has.", ("group",)
)
APPLIED = Metric("holon_raft_applied_index", "gauge", "The last entry applied here.", ("group",))
BEHIND = Metric(
    "holon_raft_entries_behind",
    "gauge",
    "Entries that another member lacks, as its leader knows.",
    ("group", "member"),
)
REFUSED = Metric("holon_raft_refused_total", "counter", "Messages that were refused.", ("group",))
LOG_BYTES = Metric("holon_raft_log_bytes", "gauge", "Size of the log, of all groups together.")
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
