"""Runs flows on messages of a broker: what consumers of Kafka and Redis have in common.

A `Consumer` has a `Session` while it runs. That reads messages from a `Source`, of which each
broker has its own, runs the flow on them, and lets the source settle what is done.
"""
