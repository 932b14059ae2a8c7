"""Builds all that a name has on a host. Start with the constructor in `name_host`.

- `table_opener` finds out whether a name has SQL tables.
- `state_pages` answers listings, and `cleanup` does the work that no key does by itself.
"""
