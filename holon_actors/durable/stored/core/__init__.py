"""The decisions of stored actors: what to write, hold or undo. Nothing here does I/O.

- `transactions` decides when the state of one actor object is whole, and what a failure undoes.
- `writes` decides which write of a key comes next, and when a reply may leave.
- `rows` has the key's rows as they will be after that write, with its reminders.
- `wakes` decides when a key whose reminder is due gets its next wake.
"""
