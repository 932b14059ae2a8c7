"""How resources and transactions are opened, passed to a flow's function, and closed.

Where to make a change:

- Resources: `resource_set.py`; on an engine, `holon_actors/runtime/preparation.py` and
  `holon_actors/runtime/scoped_calls.py`.
"""
