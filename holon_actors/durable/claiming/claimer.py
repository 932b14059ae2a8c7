"""What all parts of claiming know of their engine, and of the jobs that it has in memory."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Protocol

from holon_actors.durable.rows import Head, JobRows

__all__ = ["Claim", "OwnedJob", "OwnedJobs"]


class OwnedJob(Protocol):
    """A job in the memory of its owner."""

    @property
    def head(self) -> Head:
        """The job's row, with the changes that are not written yet."""

    def note_inbox_marker(self, key: bytes) -> None:
        """Have the job read its inbox, and then delete this marker."""

    def confirm_ownership(self) -> None:
        """Have the job write its row, which fails if another engine has taken it over."""


OwnedJobs = Mapping[str, OwnedJob]  # by id

# Claims a job without an owner. The future is True once the claim is committed. It returns None for
# a job that this engine cannot take.
Claim = Callable[[JobRows], asyncio.Future[bool] | None]
