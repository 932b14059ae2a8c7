"""Where the time of a running job goes."""

from __future__ import annotations

from holon_actors.distributed.reports import JobTrace, WorkerShare

__all__ = ["JobTimes"]


class JobTimes:
    """Sums over the batches of a job. It is made when the first one is sent, so that jobs that wait
    take no room.
    """

    __slots__ = ("_shares", "_transfer_s", "began_at", "retries")

    def __init__(self, now: float) -> None:
        self.began_at = now
        self.retries = 0  # tasks that were lost with a worker
        self._transfer_s = 0.0
        self._shares: dict[str, tuple[int, float]] = {}  # by worker: tasks, and seconds

    def note_batch(self, worker: str, tasks: int, held_s: float, took_s: float) -> None:
        """Count a batch. `held_s` is the time from when it was sent until its last result came, and
        `took_s` how much of it was at the worker.
        """
        self._transfer_s += max(0.0, held_s - took_s)
        known, seconds = self._shares.get(worker, (0, 0.0))
        self._shares[worker] = known + tasks, seconds + took_s

    def trace(self, opened_at: float) -> JobTrace:
        """Return the sums."""
        shares = [WorkerShare(name, *share) for name, share in self._shares.items()]
        shares.sort(key=lambda share: share.running_s / share.tasks, reverse=True)
        running_s = sum(share.running_s for share in shares)
        queued_s = self.began_at - opened_at
        return JobTrace(queued_s, running_s, self._transfer_s, self.retries, shares)
