"""Transactions across keys. `core.joint` has the protocol and its terms.

`call` is the caller's end, and `attempts` repeats what is safe to repeat. On a host, `turn` runs
one key's handlers, and `write` sees its write through.
"""
