"""What callers do with the jobs of a store: submit, await, read, cancel and resume."""
