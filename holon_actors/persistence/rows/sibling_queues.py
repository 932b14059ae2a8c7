"""Makes the queues of one key act as one, for a flow and its variants with `key_concurrency`.

Their jobs have different names (see `replay.variants`), so each name has a queue of its own (see
`key_queues`). Such queues are *siblings*. A queue counts the places of its siblings with its own,
and admits a new job only if no sibling has an earlier one. It then leaves a marker for the sibling
whose job is next.

Each queue's writes are guarded by its own row, so two engines could admit from two siblings at
once. A *permit* prevents that. It is a row that a queue puts when it is visited. An admission
requires the queue's own permit and deletes those of its siblings, so only one of the two succeeds.
"""

from collections.abc import Sequence

from holon_actors.persistence.rows import keys
from holon_actors.persistence.rows.layouts import pack
from holon_actors.storage.store import Range, Row, Write


class SiblingQueues:
    """The siblings of one queue, as the rows of `ranges` show them."""

    def __init__(
        self, flow: str, key: str, siblings: Sequence[str], rows: Sequence[Sequence[Row]]
    ) -> None:
        self._backlog = keys.backlog(flow, key)
        self._permit = keys.queue_permit(flow, key)
        self._other_permits = [keys.queue_permit(sibling, key) for sibling in siblings]
        self.has_permit = bool(rows[0])
        self.places = sum(map(len, rows[2::2]))  # How many places the siblings have taken.
        # The position and the flow of each sibling's first new job.
        firsts = [
            (jobs[0].key.removeprefix(keys.backlog(sibling, key)), sibling)
            for sibling, jobs in zip(siblings, rows[1::2], strict=True)
            if jobs
        ]
        self._first = min(firsts, default=None)

    @staticmethod
    def ranges(
        flow: str, key: str, siblings: Sequence[str], section: bytes, places: int | None
    ) -> list[Range]:
        """Return the ranges to read. In a backlog, the new jobs start at `section`."""
        ranges = [keys.only(keys.queue_permit(flow, key))]
        for sibling in siblings:
            backlog = keys.backlog(sibling, key)
            ranges.append(Range(backlog + section, keys.after(backlog), 1))
            ranges.append(keys.under(keys.places(sibling, key), places))
        return ranges

    def ahead_of(self, row_key: bytes | None) -> str | None:
        """Return the sibling with the earliest new job, if that precedes a row of the queue's own
        backlog. A `row_key` of None stands for the end of that backlog.
        """
        if self._first is None:
            return None
        position, sibling = self._first
        is_ahead = row_key is None or position < row_key.removeprefix(self._backlog)
        return sibling if is_ahead else None

    def with_permits(self, write: Write, *, admits: bool) -> Write:
        """Add the changes of permits to the write of the queue's row."""
        puts = [*write.puts]
        deletes = [*write.deletes]
        if write.value is None:
            deletes.append(self._permit)
        elif not self.has_permit:
            puts.append((self._permit, pack()))
        if admits:
            deletes += self._other_permits
        requires = (self._permit,) if admits else ()
        return write._replace(puts=puts, deletes=deletes, requires=requires)
