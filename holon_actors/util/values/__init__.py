"""Helpers for users' values: their schemas, secrets, hidden fields and lazy items."""
