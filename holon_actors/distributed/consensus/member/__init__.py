"""The member of a Raft group: an actor that carries out the effects of its core.

The modules:

- Start with `member`, the actor. What outlives its restart is in `effect_runner` and
  `member_state`.
- The start: `bootstrap` reads the disk, or founds or joins a group. `identity` tells groups apart,
  and `lost_log` and `rejoin_check` detect a member that has lost its log.
- A client's call: `request_handler` passes it to the core. It waits in `calls` and `pending_calls`
  until `apply_queue` has applied its entry. `pending_reads` serves reads.
- Other members: `peers` has their addresses, `handshake` opens a connection, and `peer_transport`
  carries the messages. `transit_watch` notices a slow peer that is still sending.
- The disk: `log_writer`, `snapshotting` and `disk_watch`.
- Time: `tick_counter` and `commit_idle`.
"""
