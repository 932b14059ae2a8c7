"""The caller's end of a `send`, and of the ask of an `EntityRef`."""
