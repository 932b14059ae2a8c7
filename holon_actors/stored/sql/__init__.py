"""The SQL table of a class with `columns=`. Only a class that has a table loads this package.

A column gets its name once it is complete. From then on, each host keeps it right, or refuses the
class. So a query is right, or it fails.

- `column_types` and `columns` turn the fields of a state into the values of a row.
- `key_row` decides which write of a key has its row, and `instance` finds the message that a
  constraint has refused.
- `status` decides what to create, fill, keep or refuse. `inspector` finds the facts for that, and
  `keeper` carries it out on a host.
- `fill` writes the rows that the stored states should have, which `inspector` reads for it.
- `commands` has what the command line prints and checks.
"""
