"""Runs flows on the messages of a broker: the code that the Kafka and Redis consumers share.

A running `Consumer` has a `Session`. The session reads messages from a broker-specific `Source`,
runs the flow on them, and has the source acknowledge the processed ones.

Where to make a change:

- How far flows run ahead of their writes: `write_window.py`.
- `decode`, `encode`, `split` and `output_key`: `conversions.py`.
"""
