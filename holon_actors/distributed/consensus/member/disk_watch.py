"""Watches for a disk that hangs without an error.

Such a disk keeps a member from applying entries, as only durable entries are applied. A leader with
such a disk steps down (`core/_ticking.py`). The calls that wait here for entries to be applied are
refused, so that their clients go on with the other members.
"""

from __future__ import annotations

import logging

from holon_actors.distributed.consensus.core.reasons import DISK_HANGS
from holon_actors.distributed.consensus.member.calls import MemberCall
from holon_actors.distributed.consensus.member.member_state import MemberState
from holon_actors.distributed.consensus.member.pending_calls import PendingCalls
from holon_actors.distributed.consensus.member.pending_reads import PendingReads

__all__ = ["DiskWatch"]


class DiskWatch:
    """Watches the disk of one member, and logs when the disk begins to hang and when it answers
    again.
    """

    __slots__ = ("_calls", "_hung", "_log", "_member_state", "_reads")

    def __init__(
        self,
        member_state: MemberState,
        calls: PendingCalls[MemberCall],
        reads: PendingReads,
        log: logging.LoggerAdapter[logging.Logger],
    ) -> None:
        self._member_state = member_state
        self._calls = calls
        self._reads = reads
        self._log = log
        self._hung = False

    def tick(self) -> None:
        """Check the disk, and refuse calls that only a working disk could answer."""
        member_state = self._member_state
        core = member_state.core
        hangs = core.disk_waited >= 2 * member_state.settings.core.election_ticks
        if hangs != self._hung:
            self._hung = hangs
            if hangs:
                waited_s = core.disk_waited * member_state.settings.tick_s
                self._log.warning("its disk has stored nothing for %.1f s", waited_s)
            else:
                self._log.warning("its disk is storing records again")
        if core.disk_hangs and not member_state.leads:
            self._refuse_waiting()

    def _refuse_waiting(self) -> None:
        answering = self._member_state.answers
        for call, changes in self._calls.take_waiting():
            call.refuse(DISK_HANGS, "", changes, answering)
        self._reads.release()
