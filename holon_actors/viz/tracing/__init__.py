"""Traces of a running system: recorded, sent to an OTLP collector, and written to files."""
