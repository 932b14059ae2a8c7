"""Remote children: actors whose instance runs on another node, with `dispatcher=Remote(...)`.

The spawning system is the actor's *home*, and has its reference, mailbox and supervision (`cell`).
`hosts` finds the eligible nodes. A `stay` is the time of an actor on one of them, where the
instance is a *guest* (`guests`). `wire` has the envelopes between the two. Nothing here is imported
until a system spawns such an actor, or is asked to host one.
"""
