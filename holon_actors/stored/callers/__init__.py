"""The caller's end of the calls to a key.

- `sending` stores the message of a `send`.
- `asking` makes an ask through an engine, and `entity_asks` one that carries stored values.
- `transacting` has `transact`.
- `state_listing` reads the states of all keys of a name.
- `frames` makes server-sent events of a follower.
"""
