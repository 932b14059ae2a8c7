"""The protocol of keyed actors, as plain code without a clock or I/O.

Keys are hashed into *shards*. A host *claims* a shard before it serves it, and runs actors only
under a *lease* from most voters. In a *handoff*, a key's actor finishes on its old host, while the
next host holds its messages. To *fence* a host is to kill its actors, because its lease has ended.
The voters *revoke* the lease of a host that is down, and only then may others take its shards.

- `protocol` is the one entry point, and combines the others.
- `ownership` decides which shards of one name a host serves. `peers` exchanges its statuses.
- `lease` is a host's side of the lease, and `voter` is a voter's side.
- `directory` has what the voters have reported of the hosts.
- `new_cluster` has the rule that makes a new cluster wait, and `isolation` those for a voter
  that has been cut off.
- `arbitration` takes the place of `protocol` for the stored actors of a host. Their store lists the
  hosts as `entries`. `roster` has the rules for those, with `store_lease` and `suspicion`.
- `unjoined_hosts` lets a caller find the hosts of stored actors that are no members.
- `lanes` keeps the order of a client's messages, and `host_search` finds their hosts.
- `shards` has the hashing, `messages` the messages, and `wire` their checks.
- `environment` defines what the core is told of members, links and times.
"""
