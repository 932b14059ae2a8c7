"""The decisions of Raft: pure and synchronous, without clock, disk or network.

`Raft` in `raft.py` takes events and returns effects. The other modules:

Values:        `inputs` (events of the shell), `messages` (between members), `effects` (for the
               shell), `reasons` (for rejections), `status`, `settings`.
State:         `entries` and `_log` (the log in memory), `_journal` (records, and which of them are
               durable), `configuration` (members and voters), `_state` (term, vote, role), `roles`.
Elections:     `_election` (timeouts and votes), `_ticking` (what is due at a tick), `_transfer`
               (leadership transfer), `quorum` (majorities).
Followers:     `_follower` (entries and heartbeats), `_snapshot_receiver`, `_forwarded` (requests
               that were forwarded to the leader).
Leaders:       `_leader_state`, `_progress` (of one other member), `_replication` (sending and
               committing), `_snapshot_sender`, `_proposals`, `_reads`, `_membership` with `changes`
               (plans of configurations).
Messages:      `_message_check` (rejects impossible messages), `_stale` (messages of earlier terms),
               `_outbox` (the effects of a step, and messages that wait for the disk).
Helpers:       `_invariants`, `_value` (fast dataclasses).
"""

from holon_actors.distributed.consensus.core.raft import Raft

__all__ = ["Raft"]
