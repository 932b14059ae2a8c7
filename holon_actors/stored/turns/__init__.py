"""Runs the handlers of one actor object. A *turn* is one run of an ordinary handler.

- `instance` gets each message from the kernel, and `runner` runs its turn. Start with those two.
- `asks_with_ids` prepares the turn of an ask with an id, and `encoded_asks` that of an `EntityRef`.
- `hold` keeps a turn open for a batch of transactions.
- `steps` runs the code that is no turn: concurrent methods, streams and pipes.
- `shell` carries out what `core.transactions` decides.
- `effects` stages messages, jobs, events and reminders, and `saves` has `save` and early replies.
- `outputs` has the replies and errors that wait for the store.
- `message_copies` copies a message from this process, and `message_spans` traces a handler.
- `observing` shows the handlers to a test or a simulation.
"""
