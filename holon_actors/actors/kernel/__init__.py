"""The actor kernel: cells, mailboxes, the dispatcher, supervision, timers, groups and pools.

The kernel runs the actors of one process on one event loop. Links to other nodes, membership,
actors in processes and administration are built around the kernel, which imports none of them.
`ActorSystem` in `holon_actors.actors.system` puts the parts together.

Terms that all modules here use:

- A *cell* is the kernel's object for one actor: its mailbox, its state and its place in the tree.
  It is also the actor's `ActorRef`. See `cells/`.
- The *instance* is the object of the user's `Actor` class. A restart replaces the instance and
  keeps the cell. The *generation* counts those replacements.
- A *turn* is one go of an actor on the event loop, in which it handles a batch of messages. See
  `dispatcher.py`.
- An *item* is an entry of a mailbox, and an *envelope* is the item `(message, sender, reply)`. See
  `mailbox.py`.
- A *signal* is a message from the kernel, such as `Terminated`. See `signals.py`.
- A *marker* is a signal that waits in the mailbox behind the earlier messages.
- A *step* is a part of a start, a restart or a stop. See `lifecycle/transitions.py`.
- A *call* is a run of a method with `@handler(concurrent=)`. See `cells/calls.py`.
- A *pipe* is the task that `Actor.pipe_to_self` starts.

The modules:

- What users write: start with `actor`. `handlers`, `handler_messages` and `buried_handlers` are for
  `@handler`, `message` for `@message`, and `reply` for deferred replies. `state_guard` is what
  the kernel knows of a stored actor. `durations` reads times such as "30s".
- Reaching an actor: a `ref` has an `address`, and `groups` names sets of references.
  `current_system` finds the system for a reference that is unpickled.
- Running it: `mailbox` has the queues, and `dispatcher` gives the turns. `running` finds the actor
  of the calling code, and `remote_dispatcher` is what the kernel knows of `Remote`.
  `redelivery` takes messages out of a mailbox, and `watchdog` reports a blocked event loop.
- Failures: `supervision` has the strategies, and `supervisor` the ready-made parent. `component`
  supervises Holon's own parts, and `keyed_parent` the keyed actors.
- What the kernel reports: `signals` to actors, `watchers` to other code, and `events` to
  subscribers, all with the words of `reasons`. `snapshot` describes the living actors.
- The system: `system_base` has its loop and tasks, and `forked` disables it in a forked process.
- The subpackages: `cells` queue and handle messages, and `lifecycle` starts, restarts and stops
  actors. `asks` has timeouts and callers on other threads, and `streams` the methods that yield.
  `pools` and `remote_children` add kinds of cells, and `inspection` serves logs, traces and tools.

Where to make a change:

- How a `@handler` method becomes a message: `handlers.py` and `handler_messages.py`.
- A method that yields: `streams/`. One with `cancellable=True`: `asks/leaving.py`.
"""
