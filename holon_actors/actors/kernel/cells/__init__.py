"""Cells: the kernel's object for one actor, with its queue and state, for each way to run it."""
