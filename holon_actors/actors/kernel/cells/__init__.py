"""Cells: the kernel's object for one actor, with its queue and state, for each way to run it.

The modules:

- Start with `cell`, which fills the mailbox. Its fields are in `cell_base` and `rare_fields`, and
  its conditions in `state` and `flags`. `suspension` keeps it from taking any step.
- A message: `handling` calls the handler, which `behaviours` can replace.
- `@handler(concurrent=)`: `concurrent_methods` runs such methods, and `calls` keeps track of them.
- Code that runs elsewhere: `thread_cell` and `proxy_cell`. For other nodes, see
  `holon_actors/actors/kernel/remote_children/`.
- Pools: see `holon_actors/actors/kernel/pools/`.

Each way to run an actor is a subclass of `Cell`, some of them in other packages:

    Cell                          runs the actor on the event loop
    ├─ ThreadCell                 runs it in a thread
    ├─ PoolCell                   passes each message to workers
    │  └─ DirectPoolCell          leaves each ask to a worker
    ├─ ProxyCell                  has the mailbox of an instance that runs elsewhere
    │  ├─ ProcessCell             sends to a child process
    │  └─ ForwardingCell          keeps many messages in flight
    │     └─ RemoteCell           sends them to another node
    ├─ HostedCell                 runs the instance of a proxy, one message at a time
    │  └─ ChildCell               is the other end of a ProcessCell
    ├─ ParentCell                 stands for the actor's parent in that child process
    ├─ GuestCell                  is the other end of a RemoteCell
    ├─ TracedCell                 handles messages that may belong to a trace
    └─ SimCell                    runs the actor in a simulation
       └─ SimThreadCell           simulates a thread

`TracedThreadCell` and `TracedProcessCell` each combine two of these. Tracing swaps the `__class__`
of a living cell, so a traced class must add no field.
"""
