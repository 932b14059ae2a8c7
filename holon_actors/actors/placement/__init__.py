"""Remote children: actors whose instance runs on another node, with `dispatcher=Remote(...)`.

The spawning system is the actor's *home*. It keeps the reference, the mailbox and the supervision
(`cell`). The node that runs the instance is the *host*, where the actor is a *guest*. A *stay* is
the actor's time on one host. Home sends *orders*, and the host sends *reports* (`wire`).

At home, `hosts` finds the eligible nodes, `host_link` represents one of them, and `home_side`
drives a stay. On the host, `home_link` represents one home, and `host_side` serves a stay.
`moves` takes an actor off its host, `rebalancing` does so for a new host, and `monitor` tells tools
what an actor is doing. `pool_staffing` gives a pool with `PerNode` its workers. `service` ties the
parts to a system. Nothing here is imported until a system spawns or hosts such an actor.

Where to make a change:

- Where a remote child runs: `hosts.py` finds the eligible hosts, and `decisions.py` chooses.
"""
