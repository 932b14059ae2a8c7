"""Decides where a flow or a stage runs, and takes it to that thread or process.

Where to make a change:

- Where a stage runs: `staging.py` decides, and `offloading.py` takes it there.
- How the items of a sync `map` share threads or processes: `concurrent_map.py`.
"""
