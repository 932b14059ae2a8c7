"""Injects the faults of a fault plan: the nemesis that causes them, and random partitions."""
