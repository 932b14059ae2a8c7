"""Helpers for users' values: their schemas, secrets, hidden fields and lazy items.

Where to make a change:

- Which parts of an error are secret: `secret_types.py` finds them, and `secret_errors.py` masks
  them.
- Which fields a caller or an operator gets: `hidden_fields.py`.
"""
