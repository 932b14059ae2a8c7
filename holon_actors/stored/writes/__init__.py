"""Loads and writes the rows of one key.

- `key_state` belongs to the key's slot, and outlives its actors. Start here.
- `key_services` has what the keys of a name share, and `features` all their calls into features.
- `loading` reads a key's rows, and `recorder` gives the checkpoints of an actor object their bytes.
- `interval` is the timer of `save_every`.
- `conflicts` follows a write that the store has rejected.
- After a write, `outbox` nudges the recipients of its messages, and `key_jobs` creates its jobs.
- `erasure` removes what a deleted key has left elsewhere, and `delete_marks` lets its mark expire.
"""
