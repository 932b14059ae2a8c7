"""Chooses the jobs that a consumer claims next. No I/O.

A consumer has *groups* of flows, such as the tasks of each of Celery's queues. A higher priority is
served first, the groups of one priority take turns, and within a group the oldest job is first.

Besides the queues of its flows, a consumer reads their *wait lists*. Those have the jobs that an
engine has put aside for one of its own limits, which do not apply to a consumer.
"""

from collections import deque
from collections.abc import Collection, Mapping, Sequence
from itertools import islice

from holon_actors.durable.claiming import FlowRanges
from holon_actors.persistence.rows import keys, unpack
from holon_actors.storage.store import Range, Row

# The number of strings before the priority in a key: a flow, a version, and in a wait list a limit.
_STRINGS_BEFORE_RANK = {keys.QUEUE: 2, keys.WAIT_LISTS: 3}
_PRIORITY_BYTES = 8


class QueueReader:
    """Unless it `takes_turns`, a group is served only while those before it have no job."""

    def __init__(self, groups: Mapping[str, Sequence[str]], *, takes_turns: bool = True) -> None:
        self._group_of = {flow: group for group, flows in groups.items() for flow in flows}
        self._order = list(groups)  # The first group is served next.
        self._takes_turns = takes_turns
        self._flow_ranges = [FlowRanges(root) for root in _STRINGS_BEFORE_RANK]
        for flow_ranges in self._flow_ranges:
            flow_ranges.set_flows(list(self._group_of))

    def ranges(self, limit: int) -> list[Range]:
        """Return the ranges with the first `limit` jobs of each flow."""
        ranges = []
        for flow_ranges in self._flow_ranges:
            ranges += [keys.under(prefix, limit) for prefix in flow_ranges.in_use.values()]
            ranges += flow_ranges.gaps()
        return ranges

    def next_ids(
        self, rows_by_range: Sequence[Sequence[Row]], limit: int, suspended: Collection[str]
    ) -> list[str] | None:
        """Return the ids of the next jobs, given the rows of `ranges`. Returns None if the read has
        to be repeated, because it has found further flows with a backlog.
        """
        rows_by_group: dict[str, list[Row]] = {}
        unread = iter(rows_by_range)
        for flow_ranges in self._flow_ranges:
            prefixes = flow_ranges.in_use
            rows_by_flow = {flow: next(unread) for flow in prefixes}
            in_gaps = flow_ranges.take_gaps(list(islice(unread, len(flow_ranges.gaps()))))
            if in_gaps is None:
                return None
            for flow, rows in (*rows_by_flow.items(), *in_gaps.items()):
                if not rows:
                    flow_ranges.note_empty(prefixes[flow])
                elif flow not in suspended:
                    rows_by_group.setdefault(self._group_of[flow], []).extend(rows)
        return self._in_turn(rows_by_group, limit)

    def _in_turn(self, rows_by_group: Mapping[str, list[Row]], limit: int) -> list[str]:
        lines = {group: deque(sorted(rows, key=_rank_of)) for group, rows in rows_by_group.items()}
        job_ids: list[str] = []
        while lines and len(job_ids) < limit:
            waiting = [group for group in self._order if group in lines]
            group = min(waiting, key=lambda group: _rank_of(lines[group][0])[:_PRIORITY_BYTES])
            job_id, *_ = unpack(lines[group].popleft().value)
            job_ids.append(job_id)
            if not lines[group]:
                del lines[group]
            if self._takes_turns:
                self._order.remove(group)
                self._order.append(group)
        return job_ids


def _rank_of(row: Row) -> bytes:
    """Return the end of a job's key: its priority, its time and its id."""
    *_, rank = row.key.split(b"\x00", _STRINGS_BEFORE_RANK[row.key[:1]])
    return rank
