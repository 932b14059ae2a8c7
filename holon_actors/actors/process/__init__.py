"""Actors in operating system processes of their own: `dispatcher="process"`.

The mailbox, watchers and supervision of a process actor, and its place in the tree, stay in the
system that spawned it. Only the instance lives in the process. The process gets one message at a
time and reports when the message is handled, so the death of the process, of whatever kind, costs
only that message. A restart starts a new process behind the same address.

The two processes communicate over a socket pair, not over ZeroMQ. A socket pair has no name that
other programs could use, leaves nothing to clean up, closes when either process exits, and halves
the path of a message.

Limits:
- An actor spawned by a process actor lives in the same process, unless it has one of its own. It
  stops with its parent, and messages from elsewhere reach it through the parent's process, so not
  while a handler blocks that process.
- `self.system` makes its calls in the system that spawned the actor, and waits for them. Events of
  actors in the process are published only there, except for dead letters.
- Messages of an actor to itself, including timers and pipes, go through the mailbox and are copied.
- A stashed message that exceeds the capacity of a bounded mailbox is rejected when its handler
  returns, and not by `stash`.

The modules, from the bottom up:
- `rpc` carries messages between the actors of the two processes, over an `interprocess.pipe`.
- `forkserver_process`, `_forkserver_main` and `forkserver` start and reap processes.
- `program_copy` is a fork server that starts as a copy of the program, for Thespian's interface.
- `actor_process` is one process as the system sees it, and `cell` is the actor in that system.

The program that runs in the actor's process is the package `process_child`.
"""

from holon_actors.actors.process.errors import ProcessDied, ProcessStartError, UnpicklableActor

__all__ = ["ProcessDied", "ProcessStartError", "UnpicklableActor"]
