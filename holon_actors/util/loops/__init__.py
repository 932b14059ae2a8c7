"""Helpers for event loops, tasks and green threads."""
