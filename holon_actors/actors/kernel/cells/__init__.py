"""Cells: the kernel's record of one actor, with its queue and state, for each way to run it."""
