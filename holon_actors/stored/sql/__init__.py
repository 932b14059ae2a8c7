"""The SQL tables of a class with `columns=` or `tables=`. Only such a class loads this package.

A column gets its name once it is complete. From then on, each host keeps it right, or refuses the
class. So a query is right, or it fails.

- `column_types` and `columns` turn the fields of a state into the values of a row.
- `table_rows` gives each key a `core.key_row`, which decides which write has the key's row.
- `instance` notes the author of each change, and `refusals` finds the message that a table has
  refused. `start_watch` finds the messages that would restart a key for ever.
- `status` decides what to create, fill, keep or refuse. `inspector` finds the facts for that, and
  `keeper` carries it out on a host.
- `fill` writes the rows that the stored states should have, which `inspector` reads for it.
- `user_tables` has the rows and the checks of `tables=`, and `inserting` decides which messages
  share a write that has such rows.
- `commands` has what the command line prints and checks.
"""
