"""The decisions of Raft: pure and synchronous, without clock, disk or network.

`Raft` in `raft.py` takes an event and returns effects; one such call is a *step*. The *shell* is
the code around the core (`consensus/member/`), which has the clock, the disk and the network, and
carries out the effects. The core counts time in *ticks*, which the shell sends as events. A
*record* holds the changes of one step that have to be stored. "The paper" and "the thesis" are
cited in `raft.py`.

The other modules:

- Values: `inputs` (events of the shell), `messages` (between members), `effects` (work for the
  shell), `reasons` (for rejections), `status`, `settings`.
- State: `entries` and `_log` (the log in memory), `_journal` (records, and which of them are
  durable), `configuration` (members and voters), `_state` (term, vote, role), `roles`.
- Elections: `_election` (timeouts and votes), `_transfer` (leadership transfer), `quorum`.
- Replication: `_replication` (entries and heartbeats), `_snapshots`, `_leader_state`, `_progress`
  (a leader's view of one other member).
- Requests: `_proposals`, `_reads`, `_forwarded` (requests that a follower has sent to the leader),
  `_membership` with `changes` (changes of members).
- Messages: `_message_check` (rejects impossible messages), `_outbox` (the effects of a step, and
  messages that wait for the disk).
- Helpers: `_invariants`, `_value` (fast dataclasses).
"""

from holon_actors.distributed.consensus.core.raft import Raft

__all__ = ["Raft"]
