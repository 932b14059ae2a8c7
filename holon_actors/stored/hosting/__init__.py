"""What the keys of stored actors share on a host.

`key_states` has what belongs to one name, with its `cleanup`. `shared_store` has the connection
that all names share, and `roster_rows` the rows in which the store lists its hosts.
"""
