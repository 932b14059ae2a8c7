"""Loads and writes the rows of one key.

`key_state` belongs to the key's slot, and outlives its actors. `loading` reads its rows, and
`conflicts` follows a write that the store has rejected. `interval` is the timer of `save_every`.
`new_effects` has the messages, jobs and events of the next write, and `outbox` acts on them after
it. `erasure` removes what a deleted key has left elsewhere.
"""
