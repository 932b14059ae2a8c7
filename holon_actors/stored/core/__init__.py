"""The decisions of stored actors: what to write, hold or undo. Nothing here does I/O.

- `transactions` decides when the state of one actor object is whole, and what a failure undoes.
- `turns` has what a kind of turn decides, and `ask_turns` and `work_turns` have the kinds.
- `writes` decides which write of a key comes next, and when a reply may leave.
- `rows` has the key's rows as they will be after that write, among them its `reminders`.
- `effect_rows` adds the rows of messages, jobs and events.
- `work_queue` finds and ends the key's next work, and `work_failures` plans what follows a failure.
- `tables` decides which rows of a `StoredDict` are written.
- `key_row` decides which write has the key's row in a SQL table. `authors`, `kept`, `suspects` and
  `start_loops` decide who gets the refusal of a row, and what runs again.
- `inbox` decides when to read the stored messages, and `ids` when to look an id up.
- `commands` decides whether a key keeps its changes after an operator's command.
- `batches` has the terms of transactions across keys. `lines` decides which of them share a commit,
  `shares` what runs, `leading` what is answered, and `joint` when the commit's outcome is known.
- `tails` decides whether a follower of the history is answered from memory.
- `feeds` decides which items of a followed key are kept, and `members` who follows it.
- `wakes` finds the keys whose work is due, and decides when each gets its next wake.
- `recipients` decides who is nudged after a message, and who is reported as having no host.
"""
