"""Cells: the kernel's object for one actor, with its queue and state, for each way to run it.

A cell is one object, because a system may have a million idle actors. Its class is built from
*layers*, each with the fields of one subject and the rules for changing them:

    tree            the name, the parent and the children
    parts           the objects that own the lifecycle, the time limit, the calls and more
    instance        the user's object, its handler and its context variables
    current_work    the running handler or step, the `flags`, and the current message
    cell_base       all that waits: the queue, the stash, signals and senders
    cell            the methods of a reference, the turns, and the end of the actor

Other code calls the operations of a layer or a part, and assigns none of their fields. Every layer
is part of a `Cell`, which mypy does not know where a layer passes itself on.

**The path of a plain message is the one exception.** It runs from `Cell.tell` and `Cell.ask`,
through `dispatcher`, to `handling` and `CurrentWork._drive`. There, each call would add to the cost
of every message. So that code uses the fields of all layers directly, and repeats small helpers.

The other modules:

- `state` has the table of the states. The parts `calls`, `side_work` with its `timers`, and
  `registrations` are here, and the others in `holon_actors/actors/kernel/lifecycle/`.
- A message: `handling` calls the handler, and `behaviours` has the types for observing that.
- `@handler(concurrent=)`: `concurrent_methods` runs such methods.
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
