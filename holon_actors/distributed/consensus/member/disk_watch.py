"""Watches for a disk that hangs without an error.

Such a disk keeps a member from applying entries, as only durable entries are applied. A leader with
such a disk steps down (`core/raft.py`). The calls that wait at this member for entries to be
applied are rejected, so that their clients go on with the other members.
"""

import logging
from dataclasses import dataclass

from holon_actors.distributed.consensus.core.reasons import DISK_HANGS
from holon_actors.distributed.consensus.member.calls import MemberCall
from holon_actors.distributed.consensus.member.member_state import MemberState
from holon_actors.distributed.consensus.member.pending_calls import PendingCalls
from holon_actors.distributed.consensus.member.pending_reads import PendingReads


@dataclass(slots=True, eq=False, repr=False)
class DiskWatch:
    """Watches the disk of one member, and logs when the disk starts to hang and when it responds
    again.
    """

    _member_state: MemberState
    _calls: PendingCalls[MemberCall]
    _reads: PendingReads
    _log: logging.LoggerAdapter[logging.Logger]
    _hung: bool = False

    def tick(self) -> None:
        """Check the disk, and reject calls that only a working disk could serve."""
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
            self._reject_waiting()

    def _reject_waiting(self) -> None:
        make_reply = self._member_state.make_reply
        for call, may_be_applied in self._calls.take_waiting():
            call.reject(DISK_HANGS, "", may_be_applied, make_reply)
        self._reads.release()
